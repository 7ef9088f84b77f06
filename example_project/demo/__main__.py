import sys

from example_project.demo.main import main

sys.exit(main())
