"""The Node SDK with bundlers and jest."""

import re
import shutil
from pathlib import Path

import pytest
from processes import MODULES, PROGRAMS, Start

WEBPACK = """
const options = { mode: 'production', target: 'node', entry: './count.mjs', %s }
require(process.argv[1])(options, (error, stats) => {
  console.log(error ?? stats.toString())
  process.exitCode = error || stats.hasErrors() ? 1 : 0
})
"""


def check_refusal(start: Start, bundle: str, remedy: str) -> None:
    """Checks that a bundle fails, with the remedy in the error's message."""
    program = start("node", bundle)
    assert program.wait() == 1
    assert remedy in program.wait_for(r"(?m)^Error: quorate has a native part.*")


def check_success(start: Start, bundle: str) -> None:
    program = start("node", bundle)
    assert program.wait() == 0
    assert program.output() == "count 1\n"


@pytest.mark.parametrize(("format", "bundle"), [("cjs", "dist/out.cjs"), ("esm", "dist/out.mjs")])
def test_esbuild_names_the_remedy_which_works(
    quorate_target: str, project: Path, start: Start, format: str, bundle: str
) -> None:
    shutil.copy(PROGRAMS / "count.mjs", project)
    options = ["--bundle", "--platform=node", f"--format={format}", f"--outfile={bundle}"]
    remedy = "--external:quorate"

    assert start(MODULES / ".bin/esbuild", "count.mjs", *options).wait() == 0
    check_refusal(start, bundle, remedy)

    assert start(MODULES / ".bin/esbuild", "count.mjs", *options, remedy).wait() == 0
    check_success(start, bundle)


def test_webpack_names_the_remedy_which_works(
    quorate_target: str, project: Path, start: Start
) -> None:
    shutil.copy(PROGRAMS / "count.mjs", project)
    remedy = "externals: { quorate: 'commonjs quorate' }"

    assert start("node", "--eval", WEBPACK % "", MODULES / "webpack").wait() == 0
    check_refusal(start, "dist/main.js", remedy)

    assert start("node", "--eval", WEBPACK % remedy, MODULES / "webpack").wait() == 0
    check_success(start, "dist/main.js")


@pytest.mark.parametrize("option", ["--runInBand", "--detectOpenHandles"])
def test_jest_passes_and_exits(project: Path, start: Start, option: str) -> None:
    # Two files load the native part twice into one process.
    for name in ["first.test.js", "second.test.js"]:
        shutil.copy(PROGRAMS / "jest.test.js", project / name)

    options = [option, "--testTimeout=100000", "--no-watchman", f"--cacheDirectory={project}/cache"]
    jest = start(MODULES / ".bin/jest", *options)

    assert jest.wait() == 0
    assert "4 passed, 4 total" in jest.output()
    assert "did not exit" not in jest.output()

    # jest can't see that these two keep no process alive. No timer, socket or child may be left.
    handles = set(re.findall(r"●  (\w+)", jest.output()))
    assert handles <= {"CustomGC", "napi_rs_threadsafe_function"}
