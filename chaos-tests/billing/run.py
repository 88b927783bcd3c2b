"""Compares the invoices of real pspd processes with what the documentation says. See docs/testing.md."""

import argparse
import random
import shutil
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from caps import caps
from upgrade import upgrade
from year import year


def main() -> int:
    """Runs the parts, and returns 1 after any difference. The folder of a part that fails is kept."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pspd", type=Path, required=True, help="the program to test")
    parser.add_argument("--released", type=Path, help="the released program, for the part `upgrade`")
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="repeats a run's choices")
    parser.add_argument("parts", nargs="*", help="year, caps or upgrade; all unless named")
    options = parser.parse_args()
    parts = {"year": year, "caps": caps}
    if options.released:
        parts["upgrade"] = partial(upgrade, options.released.resolve())
    if unknown := set(options.parts) - parts.keys():
        parser.error(f"cannot run {', '.join(unknown)}: name year, caps, or upgrade with --released")
    print(f"seed {options.seed}", flush=True)
    failed = False
    for name in options.parts or parts:
        began, folder = time.monotonic(), Path(tempfile.mkdtemp(prefix=f"billing-{name}-"))
        figures, found = parts[name](options.pspd.resolve(), folder, options.seed)
        shown = " ".join(f"{figure}={value}" for figure, value in sorted(figures.items()))
        result = f"{name}: {len(found)} differences in {time.monotonic() - began:.0f} s; {shown}"
        print(*found, result, sep="\n", flush=True)
        if found:
            print(f"{name}: disks, logs and exports are in {folder}")
            failed = True
        else:
            shutil.rmtree(folder)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
