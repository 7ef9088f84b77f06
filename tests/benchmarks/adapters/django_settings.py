"""The settings that `setup_django()` has chosen, for its process and for those that it starts."""

import json
import os

globals().update(json.loads(os.environ["BENCH_DJANGO"]))
