"""The model that the updates of the family of tasks write."""

from django.db import models


class Account(models.Model):  # noqa: DJ008
    balance = models.IntegerField()

    class Meta:
        app_label = "bench"
