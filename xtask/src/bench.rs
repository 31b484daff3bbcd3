//! Runs the scripts in `benches`, and records their output in `benches/results`.

use crate::prerequisites;
use crate::project::{Project, RunCommand};
use anyhow::{Context, Result};
use clap::Args;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The tools that Runi is compared with, and the libraries that the scripts use.
const PYTHON_PACKAGES: &str = "adbc-driver-postgresql==1.13.0 bytewax==0.21.1 \
    confluent-kafka==2.16.2 deltalake==1.7.0 duckdb==2.0.0 numpy==2.4.6 playwright==1.66.1 \
    pyarrow==26.0.1";

/// Each benchmark, and the arguments of `benches/NAME.py`. [`Paths::expand`] fills in the braces.
const BENCHMARKS: &[(&str, &str)] = &[
    ("program", "--runi {runi}"),
    (
        "run",
        "--runi {runi} --work {work} --json benches/results/run.json",
    ),
    ("tpc", "--runi {runi} --work {work}"),
    ("distributed", "--runi {runi} --work {work}"),
    ("postgres", "--runi {runi} --work {work}"),
    ("interop", "--runi {runi} --work {work}"),
    ("merge", "--runi {runi} --work {work} --rounds 5"),
    ("daily", "--runi {runi} --work {work} --days 500"),
    ("fresh", "--runi {runi} --work {work}"),
    ("streams", "--runi {runi} --work {work} --seconds 40"),
    ("nexmark", "--runi {runi} --work {work}"),
    ("dbt_import", "--runi {runi} --work {work}"),
    ("data_diff", "--runi {runi} --work {work}"),
    ("artifacts", "--runi {runi}"),
    (
        "cluster",
        "--runi {runi} --work {work} --load {load} --rounds 3 --seconds 3",
    ),
    ("telemetry", "--runi {runi} --work {work} --rounds 21"),
    ("mutants", "--runi {runi}"),
    ("synth", "{runi}"),
    ("watch", "--runi {runi}"),
    ("repl", "{runi} -C fixtures/flights"),
    ("lsp", "--runi {runi}"),
    ("plugins", "{runi}"),
    ("dashboard", "--runi {runi} --history {history}"),
    ("graph", "--runi {runi}"),
    (
        "diff",
        "--runi {runi} --work {work} --out benches/results/diff.json",
    ),
];

#[derive(Args)]
pub(crate) struct BenchArgs {
    /// The benchmarks to run; all of them take an hour [default: all]
    names: Vec<String>,
    /// Measure the binaries in this Cargo output directory instead of building them
    #[arg(long, value_name = "DIR")]
    built: Option<PathBuf>,
}

/// The files and directories that the arguments of a benchmark refer to.
struct Paths {
    built: PathBuf,
    work: PathBuf,
}

impl Paths {
    fn expand(&self, argument: &str) -> Result<PathBuf> {
        match argument {
            "{runi}" => Ok(self.built.join("runi")),
            "{work}" => Ok(self.work.clone()),
            "{load}" => self.cargo_bench("load"),
            "{history}" => self.cargo_bench("history"),
            literal => Ok(literal.into()),
        }
    }

    /// The most recently built executable of a `[[bench]]` target.
    fn cargo_bench(&self, name: &str) -> Result<PathBuf> {
        let prefix = format!("{name}-");
        let mut candidates = Vec::new();
        for entry in fs::read_dir(self.built.join("deps"))? {
            let entry = entry?;
            let is_match = entry.file_name().to_string_lossy().starts_with(&prefix);
            if is_match && entry.path().extension().is_none() {
                candidates.push((entry.metadata()?.modified()?, entry.path()));
            }
        }

        let newest = candidates.into_iter().max().map(|(_, path)| path);
        newest.with_context(|| format!("the bench target `{name}` has not been built"))
    }
}

pub(crate) fn run(project: &Project, args: &BenchArgs) -> Result<()> {
    let benchmarks = select(&args.names)?;
    let built = match &args.built {
        Some(directory) => directory.canonicalize()?,
        None => build(project)?,
    };
    let environment = python_environment(project)?;
    let paths = Paths {
        built,
        work: env::temp_dir().join(format!("runi-bench-{}", std::process::id())),
    };

    for (name, arguments) in benchmarks {
        eprintln!("\n== {name}");
        let result = measure(project, &environment, &paths, name, arguments);
        if paths.work.exists() {
            fs::remove_dir_all(&paths.work)?;
        }
        result?;
    }
    Ok(())
}

fn select(names: &[String]) -> Result<Vec<(&'static str, &'static str)>> {
    if names.is_empty() {
        return Ok(BENCHMARKS.to_vec());
    }

    let find = |name: &String| {
        let benchmark = BENCHMARKS.iter().find(|(known, _)| known == name).copied();
        benchmark.with_context(|| {
            let known: Vec<_> = BENCHMARKS.iter().map(|(known, _)| *known).collect();
            format!("unknown benchmark `{name}`; there are {}", known.join(", "))
        })
    };
    names.iter().map(find).collect()
}

fn build(project: &Project) -> Result<PathBuf> {
    project
        .command("cargo build --profile dist --features runi-cli/full --locked --workspace")
        .args(["--bin", "runi", "--bench", "load", "--bench", "history"])
        .run()?;
    Ok(project.target.join("dist"))
}

/// Installs [`PYTHON_PACKAGES`] in a virtual environment, and returns its `bin` directory.
fn python_environment(project: &Project) -> Result<PathBuf> {
    let directory = project.tools.join("benches");
    project.command("python3 -m venv").arg(&directory).run()?;

    Command::new(directory.join("bin/pip"))
        .args(["install", "--quiet"])
        .args(PYTHON_PACKAGES.split_whitespace())
        .run()?;
    Ok(directory.join("bin"))
}

/// Runs one benchmark. Its recorded results are replaced only if it succeeds.
fn measure(
    project: &Project,
    environment: &Path,
    paths: &Paths,
    name: &str,
    arguments: &str,
) -> Result<()> {
    // Python plugins find their interpreter on the search path.
    let mut search_path = environment.as_os_str().to_owned();
    search_path.push(":");
    search_path.push(env::var_os("PATH").unwrap_or_default());

    let python = |script: &str| {
        let mut command = Command::new(environment.join("python"));
        command
            .arg(format!("benches/{script}.py"))
            .current_dir(&project.root)
            .env("PATH", &search_path);
        command
    };

    if matches!(name, "run" | "distributed" | "telemetry") {
        python("generate").arg("--out").arg(&paths.work).run()?;
    }

    // A script with a lock file needs other versions than those of `PYTHON_PACKAGES`.
    let script = format!("benches/{name}.py");
    let mut command = if project.root.join(format!("{script}.lock")).exists() {
        prerequisites::uv(project)?;
        project.command(&format!("uv run --locked --script {script}"))
    } else {
        python(name)
    };
    for argument in arguments.split_whitespace() {
        command.arg(paths.expand(argument)?);
    }
    let output = project.tools.join("benchmark.txt");
    command.stdout(fs::File::create(&output)?).run()?;

    let results = fs::read_to_string(output)?;
    eprint!("{results}");
    Ok(fs::write(
        project.root.join(format!("benches/results/{name}.txt")),
        results,
    )?)
}
