"""Deletes rows as the `on_delete` rules of the project's models say, in every schema that has such models."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, cast

from django.db.models import Model, QuerySet
from django.db.models.deletion import Collector

from tenantfair.db import tenant_schemas
from tenantfair.db.database import Database


def delete(rows: QuerySet[Any], *, send_signals: bool = True) -> None:
    """Do what `rows.delete()` does. Call it inside an atomic block.

    Django looks for referring rows in the current schema alone. With django-tenants, this also follows the
    foreign keys of each tenant's schema, and sends the signals for its rows in that schema.
    """
    connection = Database(rows.db).connection
    if not tenant_schemas.has_schemas(connection):
        collector = _Collector(using=rows.db, origin=rows)
        collector.collect(rows.all())
        collector.carry_out(send_signals=send_signals)
        return
    # All are collected before any is deleted, so that no signal is sent if a row is protected.
    public = _SchemaCollector(rows, tenant_schemas.public_schema())
    tenants = [_SchemaCollector(rows, schema) for schema in sorted(public.referring_schemas)]
    for each in (*tenants, public):
        with tenant_schemas.in_schema(connection, each.schema):
            each.carry_out(send_signals=send_signals)


class _Collector(Collector):
    """Django's collector, which can also delete without signals, for a dry run that is rolled back."""

    def carry_out(self, *, send_signals: bool) -> None:
        """Delete and update what was collected, in the order of `delete()`."""
        if send_signals:
            self.delete()
            return
        self.sort()
        for rows in self.fast_deletes:
            rows._raw_delete(using=self.using)
        for (field, value), batches in self.field_updates.items():
            for batch in batches:
                instances = cast("Iterable[Model]", batch)
                rows = batch if isinstance(batch, QuerySet) else self._rows(field.model, instances)
                rows.update(**{field.name: value})
        for model, collected in self.data.items():
            self._rows(model, collected)._raw_delete(using=self.using)

    def _rows(self, model: type[Model], instances: Iterable[Model]) -> QuerySet[Model]:
        return model._base_manager.using(self.using).filter(pk__in=[one.pk for one in instances])


class _SchemaCollector(_Collector):
    """Collects what the deletion of `rows` changes in one schema of django-tenants.

    That of the public schema also finds the other schemas whose rows refer to what it deletes.
    """

    def __init__(self, rows: QuerySet[Any], schema: str) -> None:
        super().__init__(using=rows.db, origin=rows)
        self.schema = schema
        self.referring_schemas: set[str] = set()
        self._database = Database(rows.db)
        self._is_public = schema == tenant_schemas.public_schema()
        with tenant_schemas.in_schema(self._database.connection, schema):
            self.collect(rows.all())
            if not self._is_public:
                self._drop_shared()

    def related_objects(self, related_model: type[Model], *args: Any, **kwargs: Any) -> QuerySet[Model]:
        """Return the rows of `related_model` that this schema sees. It may have no table here."""
        related = super().related_objects(related_model, *args, **kwargs)
        if self._is_public:
            schemas = self._database.rows("schemas_with_table", {"table": related_model._meta.db_table})
            for schema in {name for (name,) in schemas} - {self.schema, *self.referring_schemas}:
                with tenant_schemas.in_schema(self._database.connection, schema):
                    if related.exists():
                        self.referring_schemas.add(schema)
        return related if self._schema_of(related_model) else related.none()

    def _drop_shared(self) -> None:
        """Leave the rows of shared tables to the collector of the public schema."""
        self.fast_deletes = [rows for rows in self.fast_deletes if self._schema_of(rows.model) == self.schema]
        for model in self.data:
            if self._schema_of(model) != self.schema:
                self.data[model] = set()
        for field, value in list(self.field_updates):
            if self._schema_of(field.model) != self.schema:
                del self.field_updates[field, value]

    def _schema_of(self, model: type[Model]) -> str | None:
        table = self._database.connection.ops.quote_name(model._meta.db_table)
        return cast("str | None", self._database.value("schema_of_table", {"table": table}))
