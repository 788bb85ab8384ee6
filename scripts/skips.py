#!/usr/bin/env python3
"""Print each `skipped: reason` line that the tests in a nextest JUnit report wrote."""

import re
import sys
from xml.etree import ElementTree


def main() -> None:
    """Read the report named by the first argument."""
    for case in ElementTree.parse(sys.argv[1]).iter("testcase"):
        output = "\n".join(case.itertext())
        for reason in sorted(set(re.findall(r"^skipped: (.*)", output, re.M))):
            print(f"{case.get('classname')} {case.get('name')}: {reason}")


if __name__ == "__main__":
    main()
