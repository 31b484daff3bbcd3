"""Compares Runi with DuckDB and PostgreSQL. See `README.md`."""

import argparse
import random
import re
import sys
from dataclasses import replace
from pathlib import Path

import cases
from answers import Answer, Failure, from_text, same, to_text
from cases import ENGINES, Case
from engines import Engines
from generate import Generator
from shrink import shrink

HERE = Path(__file__).parent
REFERENCE = HERE.parent / "docs/sql.md"
BATCH = 250
# Runi may refuse a kind of query, as long as `check` says so.
REFUSED = "E0204"


def main() -> int:
    parser = argparse.ArgumentParser(prog="python oracles", description="Compares Runi with DuckDB and PostgreSQL.")
    parser.add_argument("--runi", type=Path, required=True, help="the binary")
    parser.add_argument("--update", action="store_true", help="write the answers into the files of the fixed cases")
    parser.add_argument("--random", type=int, metavar="CASES", help="draw new cases instead of the fixed ones")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="the seed of the random cases")
    arguments = parser.parse_args()
    engines = Engines(arguments.runi)
    if arguments.random:
        print(f"to repeat: --random {arguments.random} --seed {arguments.seed}", flush=True)
        return random_cases(engines, arguments.random, arguments.seed)
    return fixed_cases(engines, arguments.update)


def fixed_cases(engines: Engines, update: bool) -> int:
    problems = 0
    for path in sorted((HERE / "cases").glob("*.toml")):
        found = cases.read(path)
        answers = engines.ask(found)
        if update:
            found = [with_answers(case, answer) for case, answer in zip(found, answers)]
            cases.write(path, found)
        problems += report(path, found, answers)
    found = cases.choices(REFERENCE)
    problems += report(REFERENCE, found, engines.ask(found, plain=True))
    return int(problems > 0)


def report(path: Path, found: list[Case], answers: list[dict[str, Answer]]) -> int:
    """Prints the answers that are not as expected."""
    problems = []
    for case, answer in zip(found, answers):
        for engine in ENGINES:
            expected = case.expected(engine)
            right = expected is not None and as_expected(expected, answer[engine], case.ordered)
            if engine == "runi" and case.open:
                if right:
                    print(f"{path.name}: {case.name}: is right now; remove `open = true`")
            elif not right:
                problems.append(f"{engine} answers\n{to_text(answer[engine])}\ninstead of\n{expected}")
                print(f"{path.name}: {case.name}: {problems[-1]}\n")
        # Only Runi's errors have a code.
        expected = {re.sub("^error.*", "error", case.expected(engine) or "") for engine in ENGINES}
        if len(expected) > 1 and not case.why:
            problems.append("no reason")
            print(f"{path.name}: {case.name}: the answers differ, and `why` does not say why\n")
    print(f"{path.name}: {len(found)} cases, {sum(case.open for case in found)} open, {len(problems)} problems")
    return len(problems)


def as_expected(expected: str, answer: Answer, ordered: bool) -> bool:
    wanted = from_text(expected)
    if isinstance(wanted, Failure) and isinstance(answer, Failure):
        # The code of an error of Runi.
        return answer.message.startswith(wanted.message)
    return same(wanted, answer, ordered)


def with_answers(case: Case, answer: dict[str, Answer]) -> Case:
    """Writes the answers of the engines, unless the case is open and Runi is still wrong."""
    runi, *databases = (answer[engine] for engine in ENGINES)
    agree = [same(runi, database, case.ordered) for database in databases]
    if all(agree) and not isinstance(runi, Failure):
        return replace(case, answers={"answer": stable_text(runi, case.ordered)}, open=False)
    if case.open:
        return case
    texts = {engine: stable_text(answer[engine], case.ordered) for engine in ENGINES}
    texts["runi"] = f"error {runi.message.split()[0]}" if isinstance(runi, Failure) else texts["runi"]
    if same(*databases, case.ordered):
        texts = {"answer": texts["duckdb"], "runi": texts["runi"]}
    return replace(case, answers=texts)


def stable_text(answer: Answer, ordered: bool) -> str:
    """The messages of errors change, and so does the order of rows."""
    if isinstance(answer, Failure):
        return "error"
    lines = to_text(answer).splitlines()
    return "\n".join(lines if ordered else sorted(lines))


def random_cases(engines: Engines, count: int, seed: int) -> int:
    generator, differences, refused, split = Generator(seed), 0, 0, 0
    for start in range(0, count, BATCH):
        drawn = generator.cases(min(BATCH, count - start))
        for case, answer in zip(drawn, engines.ask(drawn)):
            if isinstance(answer["runi"], Failure) and answer["runi"].message.startswith(REFUSED):
                refused += 1
            elif not any(same(answer["runi"], answer[engine], case.ordered) for engine in ENGINES[1:]):
                differences += 1
                small = shrink(engines, case, answer)
                small = replace(small, answers={engine: to_text(answer) for engine, answer in engines.ask([small])[0].items()})
                print(cases.to_toml(small), flush=True)
            elif not same(answer["duckdb"], answer["postgres"], case.ordered):
                split += 1
    print(f"{count} cases: {differences} differences; Runi refused {refused}, and agreed with only one database in {split}")
    return int(differences > 0)


if __name__ == "__main__":
    sys.exit(main())
