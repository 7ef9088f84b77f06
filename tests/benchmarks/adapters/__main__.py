"""The client process: it reads calls from stdin and writes their results to stdout, as lines of JSON."""

import json
import os
import sys
from importlib import import_module

from tests.benchmarks import adapters

# What a product prints goes to the log.
replies = os.fdopen(os.dup(1), "w")
os.dup2(2, 1)

functions = vars(adapters) | vars(import_module(f"{adapters.__name__}.{sys.argv[1]}"))
for line in sys.stdin:
    name, args = json.loads(line)
    print(json.dumps(functions[name](*args)), file=replies, flush=True)
