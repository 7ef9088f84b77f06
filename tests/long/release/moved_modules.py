"""Points the last release's tests at the private modules that have moved since."""

import re

# Below `tenantfair`. Empty it when a release is opened.
MOVED = {}
_IMPORT = re.compile(r"^( *)from tenantfair\.([\w.]+) import (\([^)#]*\)|[\w, ]+)", re.MULTILINE)


def follow(source):
    """Return Python source with today's paths. An imported module keeps its local name."""
    for old, new in MOVED.items():
        source = re.sub(rf"\btenantfair\.{re.escape(old)}\b", f"tenantfair.{new}", source)
    return _IMPORT.sub(_split, source)


def _split(found):
    indent, package, names = found.groups()
    imports = [words for each in names.strip("()").split(",") if (words := each.split())]
    paths = {words[-1]: f"{package}.{words[0]}" for words in imports}
    if MOVED.keys().isdisjoint(paths.values()):
        return found[0]
    return "\n".join(
        "{}from tenantfair.{} import {} as {}".format(indent, *MOVED.get(path, path).rsplit(".", 1), name)
        for name, path in paths.items()
    )
