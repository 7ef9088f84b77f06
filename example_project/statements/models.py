"""Customers, the statements they upload, and the transactions booked from those."""

from django.db import models
from django.template.defaultfilters import pluralize
from django.urls import reverse


class Customer(models.Model):
    """A tenant: its slug is the tenant id of everything that runs for it."""

    name = models.CharField(max_length=100)
    slug = models.SlugField(unique=True)
    email = models.EmailField()

    class Meta:
        ordering = ["slug"]

    def __str__(self) -> str:
        return self.name

    def get_absolute_url(self) -> str:
        return reverse("statements:customer", args=[self.slug])


class Import(models.Model):
    """One uploaded CSV file, and what became of it. `work_id` is the id to ask `runs.status()` for."""

    customer = models.ForeignKey(Customer, models.CASCADE)
    file_name = models.CharField(max_length=200)
    content = models.TextField()
    # Of its dates and amounts, which no encoding changes. It finds the imports that may have the same rows.
    digest = models.CharField(max_length=64, blank=True, editable=False)
    uploaded_at = models.DateTimeField(auto_now_add=True)
    work_id = models.UUIDField(unique=True, null=True, editable=False)
    booked_at = models.DateTimeField(null=True, blank=True)
    transaction_count = models.PositiveIntegerField(default=0)
    problem = models.CharField(max_length=200, blank=True)
    stopped_as = models.CharField(max_length=20, blank=True, editable=False)

    class Meta:
        ordering = ["-id"]

    def __str__(self) -> str:
        return self.file_name

    @property
    def is_booked(self) -> bool:
        """Whether all its lines are booked."""
        return self.booked_at is not None and not self.problem

    @property
    def outcome(self) -> str:
        """What became of the file; empty until its booking has ended."""
        if self.is_booked:
            return f"{self.transaction_count} transaction{pluralize(self.transaction_count)} booked"
        end = self.stopped_as or (self.booked_at and f"refused, {self.problem}")
        # Counted now, because a part that was running at a cancel may have ended since.
        if end and (count := Transaction.objects.filter(statement=self).count()):
            return f"stopped after {count} transaction{pluralize(count)}; upload it again to book the rest"
        return end or ""


class Transaction(models.Model):
    """One line of a statement."""

    statement = models.ForeignKey(Import, models.CASCADE)
    position = models.PositiveIntegerField(null=True)
    booked_on = models.DateField()
    text = models.CharField(max_length=200)
    amount = models.DecimalField(max_digits=12, decimal_places=2)

    class Meta:
        ordering = ["booked_on", "id"]
        constraints = [models.UniqueConstraint(fields=["statement", "position"], name="booked_once")]

    def __str__(self) -> str:
        return f"{self.booked_on} {self.text} {self.amount}"
