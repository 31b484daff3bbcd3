def measure(root, function, batches, expression):
    """The processor time of a run in seconds, and its result."""
    steps = f"@step(name=Sum)\n    @do select sum({expression}) as total from input"
    source = f'@source(type=parquet, path="{function}-{batches}.parquet", contract={function.title()}) as rows'
    (root / "features/sum.dsl").write_text(f'Feature: Sum\n\nScenario: Sum\n  {source}\n  {steps}\n  @sink(type=csv, path="sum.csv")\n')
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    runi(root, "run", "--workers", "1")
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime, (root / "sum.csv").read_text()


with tempfile.TemporaryDirectory() as directory:
    root = pathlib.Path(directory)
    prepare(root)
    print(f"µs for a batch of {BATCH} rows, and ms for the start; medians of {ROUNDS} rounds")
    for function, (call, without, batches, *_) in FUNCTIONS.items():
        names = {"built in": function, "component": f"my_{function}", "Python": f"py_{function}"}
        kinds = {"base": without} | {kind: call.format(name) for kind, name in names.items() if kind != "Python" or name in PYTHON}
        starts, costs, results = {kind: [] for kind in kinds}, {kind: [] for kind in kinds}, {}
        for _ in range(ROUNDS):
            for kind, expression in kinds.items():
                start, _ = measure(root, function, 1, expression)
                seconds, results[kind] = measure(root, function, batches, expression)
                starts[kind].append(start)
                costs[kind].append((seconds - start) / (batches - 1))
        start, cost = ({kind: statistics.median(times[kind]) - statistics.median(times["base"]) for kind in kinds} for times in (starts, costs))
        line = f"{function:12} built in {cost['built in'] * 1e6:6.0f}"
        for kind in list(kinds)[2:]:
            assert results[kind] == results["built in"], results
            line += f"   {kind} {cost[kind] * 1e6:6.0f} ({cost[kind] / cost['built in']:.1f} ×, start {start[kind] * 1e3:.0f})"
        print(line)
