from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("statements", "0002_parts")]

    operations = [
        migrations.AddField(
            "import", "stopped_as", models.CharField(blank=True, editable=False, max_length=20)
        ),
    ]
