from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("statements", "0003_stopped_as")]

    operations = [
        migrations.AddField("import", "digest", models.CharField(blank=True, editable=False, max_length=64)),
    ]
