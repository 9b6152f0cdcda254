# mypy: disable-error-code="import-not-found,import-untyped"
"""Applies the migrations of Django's contrib apps and of Oscar, and writes invented rows after each.

Usage: python -m tables.shop DATABASE_JSON SEED [APP...]. Without apps, it applies all migrations. After each migration
it prints the name and waits for a line, so that the caller can cause a fault.
"""

import datetime
import decimal
import importlib
import itertools
import json
import random
import sys
from collections.abc import Callable
from typing import Any

import django
import oscar
import oscar.defaults
import pymysql
from django.conf import settings
from django.db import DatabaseError, connection, transaction
from django.db.migrations import AddField
from django.db.migrations.executor import MigrationExecutor
from oscar.core.application import OscarConfig

START = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
# The value of each kind of field, from a number that no other value has.
VALUES: dict[str, Callable[[int], object]] = {
    "BooleanField": lambda number: number % 3 == 0,
    "DateField": lambda number: START.date() + datetime.timedelta(days=number),
    "DateTimeField": lambda number: START + datetime.timedelta(seconds=number, microseconds=number),
    "DecimalField": lambda number: decimal.Decimal(number % 999) / 10,
    "FloatField": lambda number: number / 4,
    "GenericIPAddressField": lambda number: f"10.0.{number // 256 % 256}.{number % 256}",
    "IntegerField": lambda number: number % 30_000,
    "JSONField": lambda number: {"n": number},
}
# It loads today's model, so it fails if the table has a row.
NEEDS_NO_ADDRESS = "address.0005_regenerate_user_address_hashes"


class Rows:
    """Inserts, updates and deletes rows of the models that the applied migrations define."""

    def __init__(self, seed: str) -> None:
        self.chance = random.Random(seed)
        self.numbers = itertools.count(1)

    def value(self, field: Any) -> object:
        if field.null and self.chance.random() < 0.3:
            return None
        if field.is_relation:
            keys = field.related_model._base_manager.order_by("pk").values_list("pk", flat=True)
            # Later migrations make some references unique, so a row takes a target that is still free.
            taken = set(field.model._base_manager.order_by().values_list(field.attname, flat=True))
            return next((key for key in keys if key not in taken), None)

        number = next(self.numbers)
        if field.model._meta.model_name == "lineattribute" and field.get_internal_type() == "CharField":
            # A later migration converts such a text to JSON.
            return json.dumps({"n": number})
        kinds = [make for kind, make in VALUES.items() if field.get_internal_type().endswith(kind)]
        return kinds[0](number) if kinds else f"é{number:x}"[-(field.max_length or 99):]

    def change(self, model: Any) -> None:
        rows = model._base_manager.order_by("pk")
        fields = [it for it in model._meta.concrete_fields if not it.get_internal_type().endswith("AutoField")]
        plain = [it for it in fields if not it.primary_key and not it.is_relation]

        def insert() -> None:
            rows.bulk_create([model(**{it.attname: self.value(it) for it in fields})])

        def update() -> None:
            if plain and (row := rows.last()):
                field = self.chance.choice(plain)
                rows.filter(pk=row.pk).update(**{field.attname: self.value(field)})

        def delete() -> None:
            if rows.count() > 3:
                rows.filter(pk=rows[1].pk)._raw_delete(connection.alias)

        for step in (insert, insert, self.chance.choice([update, delete])):
            try:
                with transaction.atomic():
                    step()
            except DatabaseError:
                # A constraint has rejected the invented row.
                continue


def configure(database: dict[str, object]) -> None:
    pymysql.install_as_MySQLdb()
    own = {name: getattr(oscar.defaults, name) for name in dir(oscar.defaults) if name.isupper()}
    contrib = [it for it in oscar.INSTALLED_APPS if it.startswith("django.contrib.")]
    # Oscar's own configurations also load its views, which need a search engine.
    names = [it.rpartition(".apps.")[0] for it in oscar.INSTALLED_APPS
             if it.startswith("oscar.apps.") and "dashboard" not in it and "search" not in it]
    shop = [OscarConfig(name, importlib.import_module(name)) for name in names]
    settings.configure(**own, DATABASES={"default": database}, INSTALLED_APPS=contrib + shop, SITE_ID=1,
                       SECRET_KEY="test", USE_TZ=True, TIME_ZONE="UTC")
    django.setup()


def models_to_keep_empty(migration: Any) -> set[str]:
    """Oscar's first migrations add required references, for which existing rows would have no value."""
    added = [(it.model_name_lower, it.field) for it in migration.operations if isinstance(it, AddField)]
    models = {f"{migration.app_label}.{model}" for model, field in added
              if field.is_relation and not field.many_to_many and not field.null}
    return models | ({"address.useraddress"} if str(migration) == NEEDS_NO_ADDRESS else set())


def main(database: str, seed: str, *apps: str) -> None:
    configure(json.loads(database))
    executor = MigrationExecutor(connection)
    targets = [it for it in executor.loader.graph.leaf_nodes() if not apps or it[0] in apps]
    plan = [migration for migration, _ in executor.migration_plan(targets)]
    rows = Rows(seed)
    state = None

    for done, migration in enumerate(plan, 1):
        state = executor.migrate([], plan=[(migration, False)], state=state)
        state.clear_delayed_apps_cache()

        empty = {model for later in plan[done:] for model in models_to_keep_empty(later)}
        for model in state.apps.get_models(include_auto_created=True):
            is_due = model._meta.app_label == migration.app_label or rows.chance.random() < 0.1
            if is_due and model._meta.label_lower not in empty and not model._meta.proxy:
                rows.change(model)
        print(migration, flush=True)
        sys.stdin.readline()


if __name__ == "__main__":
    main(*sys.argv[1:])
