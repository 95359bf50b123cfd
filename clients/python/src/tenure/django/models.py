"""The table of receipts, so that ``flush`` and ``TransactionTestCase`` empty it."""

from django.db import models


class Receipt(models.Model):
    """A row of ``tenure_receipts``: the result of an action or request, committed with its writes.
    The table's real primary key is (scope, key, step), which the model does not declare."""

    scope = models.TextField()
    key = models.TextField()
    step = models.TextField()
    fingerprint = models.TextField(null=True)
    attempt = models.TextField(primary_key=True)
    result = models.BinaryField(null=True)
    result_type = models.TextField(null=True)
    result_attributes = models.TextField(null=True)
    written_at = models.DateTimeField()

    class Meta:
        db_table = "tenure_receipts"
        default_permissions = ()
        # For a test database that is created without migrations.
        unique_together = (("scope", "key", "step"),)
