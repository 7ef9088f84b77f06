from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("statements", "0001_initial")]

    operations = [
        migrations.RenameField(model_name="import", old_name="run_id", new_name="work_id"),
        migrations.AddField(
            model_name="transaction", name="position", field=models.PositiveIntegerField(null=True)
        ),
        migrations.AddConstraint(
            model_name="transaction",
            constraint=models.UniqueConstraint(fields=("statement", "position"), name="booked_once"),
        ),
    ]
