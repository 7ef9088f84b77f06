"""Builds the SQL that installs today's types, functions and triggers, and the SQL that removes the app."""

from tenantfair.sql import load, manifest, pinned

# A deferred trigger cannot be replaced. Dropping it would need a lock on its table that can deadlock.
_UNLESS_IT_EXISTS = """DO $$ BEGIN
IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgfoid = to_regproc('{name}')) THEN
{definition}
END IF;
END $$;"""


def installation() -> str:
    """Return the SQL that gives any database with today's tables today's types, functions and triggers."""
    triggers = (
        definition
        if "OR REPLACE" in definition
        else _UNLESS_IT_EXISTS.format(name=name, definition=definition)
        for name, definition in manifest.triggers().items()
    )
    before = load("before_functions"), load("former_functions")
    return pinned("\n".join([*before, manifest.creation(), *triggers, load("after_functions")]))


def removal() -> str:
    """Return the SQL that drops everything that the migrations have created."""
    functions = f"DROP FUNCTION IF EXISTS {', '.join(manifest.functions())} CASCADE;"
    types = f"DROP TYPE IF EXISTS {', '.join(manifest.types())};"
    return pinned("\n".join([load("former_functions"), functions, types, load("drop_tables")]))
