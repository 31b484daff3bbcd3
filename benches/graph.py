"""Measures how soon the lineage graph of 1,000 datasets is usable in Chromium: `python benches/graph.py --runi target/dist/runi`.

The time runs from the request until a search has selected a dataset, and its traced lineage is painted. Each round starts a new
`runi dashboard`, so the first visit includes the layout. Each dataset has 20 columns, and up to three inputs among the 100 before it.
"""

import argparse
import random
import re
import shutil
import statistics
import subprocess
import tempfile
from pathlib import Path
from urllib.parse import urljoin

from playwright.sync_api import sync_playwright

INPUTS = 20
FIELDS = [f"field_{number}" for number in range(20)]

# This runs in the page, because Playwright's own input actions wait for several frames. The second callback follows the first paint.
TRACE = """async (name) => {
    const search = document.getElementById("find");
    search.value = name;
    search.form.requestSubmit();
    await new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)));
    return performance.now() / 1000;
}"""


def write_workspace(root, datasets):
    generator = random.Random(1)
    files = {
        "Runi.toml": '[workspace]\nname = "graph"\n',
        "contracts/row.contract": "Contract: Row\n" + "".join(f"  {field}  int64\n" for field in FIELDS),
        "data/rows.csv": ",".join(FIELDS) + "\n",
    }

    for number in range(datasets):
        if number < INPUTS:
            body = '@source(type=csv, path="data/rows.csv", contract=Row) as rows'
        else:
            inputs = generator.sample(range(max(number - 100, 0), number), generator.randint(1, 3))
            body = "@do " + " union all ".join(f"select * from d{other}" for other in inputs)
        name = f"features/f{number // 50}.dsl"
        files[name] = files.get(name, f"Feature: F{number}\n") + f"\nScenario: d{number}\n  {body}\n  @sink\n"

    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def visit(page, url, datasets):
    """Seconds until a dataset in the middle of the graph is traced."""
    page.goto(url)
    seconds = page.evaluate(TRACE, f"d{datasets // 2}.parquet")

    assert page.locator("#graph a.selected").count() == 1
    assert page.locator("#graph a[data-id]").count() == datasets + 1
    return seconds


def measure(runi, root, browser, datasets):
    """The times of the first and the second visit to a new server."""
    with subprocess.Popen([runi, "-C", root, "dashboard", "--local"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as server:
        try:
            address = next(match[0] for line in server.stdout if (match := re.search(r"http://[^\s`]+", line)))
            page = browser.new_page()
            page.goto(address)
            url = urljoin(page.url, "graph.html")

            times = []
            for _ in range(2):
                times.append(visit(page, url, datasets))
                page.goto("about:blank")
            page.close()
            return times
        finally:
            server.terminate()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runi", type=lambda path: Path(path).resolve(), required=True)
    parser.add_argument("--datasets", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=7)
    args = parser.parse_args()

    with tempfile.TemporaryDirectory() as directory, sync_playwright() as playwright:
        root = Path(directory)
        write_workspace(root, args.datasets)
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-sandbox"])
        rounds = [measure(args.runi, root, browser, args.datasets) for _ in range(args.rounds)]

    for title, times in zip(["first visit", "second visit"], zip(*rounds)):
        print(f"{title}: median {statistics.median(times):.2f} s; all:", *(f"{seconds:.2f}" for seconds in times))


if __name__ == "__main__":
    main()
