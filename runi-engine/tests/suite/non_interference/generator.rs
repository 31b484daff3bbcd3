//! Writes random scenarios and people.

use proptest::prelude::RngExt;
use proptest::test_runner::{RngAlgorithm, TestRng};

pub(super) struct Generator(TestRng);

/// The columns at one point of a scenario, by type.
#[derive(Clone)]
struct Columns {
    numbers: Vec<String>,
    texts: Vec<String>,
}

impl Columns {
    fn new(numbers: &[&str], texts: &[&str]) -> Self {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Self {
            numbers: owned(numbers),
            texts: owned(texts),
        }
    }
}

/// A scenario with up to three steps.
pub(super) fn scenario(generator: &mut Generator) -> String {
    let mut columns = Columns::new(&["id", "age", "pay"], &["country", "name"]);
    let mut text = "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"people.csv\", contract=Person) as people\n  \
                    @source(type=csv, path=\"guesses.csv\", contract=Guess) as guesses\n"
        .to_owned();
    for step in 0..generator.up_to(3) + 1 {
        let body = generator.step(&mut columns);
        text += &format!("  @step(name=S{step})\n{body}");
    }
    let open = |name: &&String| *name != "pay" && *name != "name";
    let all: Vec<&String> = columns
        .numbers
        .iter()
        .chain(&columns.texts)
        .filter(open)
        .collect();
    let kept: Vec<&str> = all
        .iter()
        .filter(|_| generator.chance(70))
        .map(|name| name.as_str())
        .collect();
    let kept = if kept.is_empty() {
        all.first().map_or("id", |name| name.as_str()).to_owned()
    } else {
        kept.join(", ")
    };
    text += &format!(
        "  @step(name=Last)\n    @do keep {kept}\n  @sink(type=json, path=\"out.jsonl\")\n"
    );
    if generator.chance(50) {
        text += "  @sink(type=json, path=\"invalid.jsonl\", on=invalid)\n";
    }
    text
}

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        Self(TestRng::from_seed(RngAlgorithm::ChaCha, &bytes))
    }

    fn up_to(&mut self, end: usize) -> usize {
        self.0.random_range(0..end)
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.0.random_range(0..100) < percent
    }

    fn one(&mut self, all: &[&str]) -> String {
        self.pick(all).to_owned()
    }

    pub(super) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.up_to(all.len())]
    }

    /// The open cells of all people, and which sensitive ones are null.
    pub(super) fn open_cells(&mut self) -> Vec<(String, [bool; 2])> {
        let person = |id: usize| {
            let country = self.one(&["NL", "BE", "DE", ""]);
            let age = self.up_to(9);
            (
                format!("{id},{country},{age}"),
                [self.chance(80), self.chance(80)],
            )
        };
        (1..8).map(person).collect()
    }

    /// People with these open cells, and with random names and salaries.
    pub(super) fn people(&mut self, open: &[(String, [bool; 2])]) -> String {
        let mut text = "id,country,age,name,pay\n".to_owned();
        for (cells, [has_name, has_pay]) in open {
            let name = if *has_name {
                self.one(&["a", "ab", "b", "ba", "bab"])
            } else {
                String::new()
            };
            let pay = if *has_pay {
                self.up_to(9).to_string()
            } else {
                String::new()
            };
            text += &format!("{cells},{name},{pay}\n");
        }
        text
    }

    fn step(&mut self, columns: &mut Columns) -> String {
        match self.up_to(8) {
            0 => format!("    @do keep where {}\n", self.condition(columns, 1)),
            1 => format!("    @then {}\n", self.condition(columns, 1)),
            2..=4 => {
                let guard = if self.chance(30) {
                    format!("    @when {}\n", self.condition(columns, 1))
                } else {
                    String::new()
                };
                let (number, text) = (self.number(columns, 2), self.text(columns, 2));
                let mut names = [self.one(&["a", "age"]), self.one(&["b", "country"])];
                // A guarded step must not change the type of a column, so it adds new ones.
                if !guard.is_empty() {
                    names = ["a".to_owned(), "b".to_owned()];
                }
                for (name, all) in names.iter().zip([&mut columns.numbers, &mut columns.texts]) {
                    if !all.contains(name) {
                        all.push(name.clone());
                    }
                }
                let [a, b] = names;
                format!("{guard}    @do {a} = {number}, {b} = {text}\n")
            }
            _ => format!("    @do {}\n", self.select(columns)),
        }
    }

    fn select(&mut self, columns: &mut Columns) -> String {
        let input = columns.clone();
        let (number, text, key) = (
            self.number(&input, 1),
            self.text(&input, 1),
            self.text(&input, 0),
        );
        let condition = self.condition(&input, 1);
        let aggregate = self.one(&["sum", "min", "max", "count", "avg"]);
        let (sql, numbers, texts): (String, &[&str], &[&str]) = match self.up_to(9) {
            0 => (
                format!("select {key} as b, count(*) as a from input group by {key}"),
                &["a"],
                &["b"],
            ),
            1 => (
                format!(
                    "select {key} as b, cast({aggregate}({number}) as int64) as a from input group by {key}"
                ),
                &["a"],
                &["b"],
            ),
            2 => (
                format!("select {number} as a, {text} as b from input where {condition}"),
                &["a"],
                &["b"],
            ),
            3 => {
                let other = self.one(&["g.n", "g.n + 1", "length(g.word)"]);
                let operator = self.one(&["=", "<", ">="]);
                (
                    format!(
                        "select g.n as a, g.word as b from input join guesses g on {other} {operator} {number}"
                    ),
                    &["a"],
                    &["b"],
                )
            }
            4 => {
                let order = self.number(&input, 0);
                (
                    format!(
                        "select row_number() over (partition by {key} order by {order}) as a, {text} as b from input"
                    ),
                    &["a"],
                    &["b"],
                )
            }
            5 => (
                format!("select distinct {number} as a from input"),
                &["a"],
                &[],
            ),
            6 => (
                format!(
                    "select {number} as a, {text} as b from input order by {} limit 3",
                    self.number(&input, 0)
                ),
                &["a"],
                &["b"],
            ),
            7 => {
                let operator = self.one(&["in", "not in"]);
                (
                    format!(
                        "select n as a, word as b from guesses where n {operator} (select {number} from input where {number} is not null)"
                    ),
                    &["a"],
                    &["b"],
                )
            }
            _ => {
                let operator = self.one(&["union all", "union", "except", "intersect"]);
                (
                    format!(
                        "select n as a from guesses {operator} select {number} as a from input"
                    ),
                    &["a"],
                    &[],
                )
            }
        };
        *columns = Columns::new(numbers, texts);
        sql
    }

    fn number(&mut self, columns: &Columns, depth: usize) -> String {
        if depth == 0 || self.chance(30) {
            let columns: Vec<&str> = columns.numbers.iter().map(String::as_str).collect();
            return if self.chance(85) && !columns.is_empty() {
                self.one(&columns)
            } else {
                self.up_to(9).to_string()
            };
        }
        let (a, b) = (
            self.number(columns, depth - 1),
            self.number(columns, depth - 1),
        );
        match self.up_to(7) {
            0 => format!("({a} + {b})"),
            1 => format!("({a} % 3)"),
            2 => format!("coalesce({a}, {b})"),
            3 => format!("nullif({a}, {b})"),
            4 => format!("length({})", self.text(columns, depth - 1)),
            5 => format!(
                "case when {} then {a} end",
                self.condition(columns, depth - 1)
            ),
            _ => format!(
                "case when {} then {a} else {b} end",
                self.condition(columns, depth - 1)
            ),
        }
    }

    fn text(&mut self, columns: &Columns, depth: usize) -> String {
        if depth == 0 || self.chance(30) {
            let columns: Vec<&str> = columns.texts.iter().map(String::as_str).collect();
            return if self.chance(85) && !columns.is_empty() {
                self.one(&columns)
            } else {
                self.one(&["'a'", "'b'"])
            };
        }
        let a = self.text(columns, depth - 1);
        match self.up_to(5) {
            0 => format!("upper({a})"),
            1 => format!("concat({a}, {})", self.text(columns, depth - 1)),
            2 => format!("substr({a}, 1, 1)"),
            3 => format!("cast({} as string)", self.number(columns, depth - 1)),
            _ => format!(
                "case when {} then {a} end",
                self.condition(columns, depth - 1)
            ),
        }
    }

    fn condition(&mut self, columns: &Columns, depth: usize) -> String {
        let (a, b) = (self.number(columns, depth), self.number(columns, depth));
        match self.up_to(if depth == 0 { 6 } else { 9 }) {
            0 => format!("{a} > {b}"),
            1 => format!("{a} = {b}"),
            2 => format!("{a} is null"),
            3 => format!("{} is not null", self.text(columns, depth)),
            4 => format!("{a} in ({b}, 3)"),
            5 => format!("{} like 'a%'", self.text(columns, depth)),
            6 => format!(
                "({} and {})",
                self.condition(columns, depth - 1),
                self.condition(columns, depth - 1)
            ),
            7 => format!(
                "({} or {})",
                self.condition(columns, depth - 1),
                self.condition(columns, depth - 1)
            ),
            _ => format!("not ({})", self.condition(columns, depth - 1)),
        }
    }
}
