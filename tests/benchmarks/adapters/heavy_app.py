"""An app that stands for a large project's code: loading it makes 30,000 classes with their methods."""

SOURCE = """
class Form{number}:
    fields = [{{"name": "field %d" % each, "errors": []}} for each in range(6)]

    def clean(self, values):
        return {{name: value for name, value in values.items() if value != {number}}}
"""

for first in range(0, 30_000, 100):
    exec("".join(SOURCE.format(number=number) for number in range(first, first + 100)))
