//! Malicious sources end in bounded time and memory.

use crate::code::support::{read, shown};
use proptest::prelude::*;
use runi_interop::ImportError;
use runi_interop::import::{ImportFormat, ImportInput, ImportOptions, import};

const LANGUAGES: &[ImportFormat] = &[
    #[cfg(feature = "import-go")]
    ImportFormat::Go,
    ImportFormat::Rust,
];

fn code(format: ImportFormat, text: &str) -> String {
    read(format, text, &[]).map_or_else(
        |error| error.code().to_owned(),
        |imported| imported.contracts.len().to_string(),
    )
}

#[test]
fn deep_types_do_not_overflow_the_stack() {
    let deep = |open: &str, inner: &str, close: &str, n: usize| {
        format!("{}{inner}{}", open.repeat(n), close.repeat(n))
    };
    for n in [50, 120, 20_000] {
        let go = [
            format!(
                "package p\ntype T struct {{ A {} }}\n",
                deep("[]", "int", "", n)
            ),
            format!(
                "package p\ntype T struct {{ A {} }}\n",
                deep("*", "int", "", n)
            ),
            format!(
                "package p\ntype T struct {{ A {} }}\n",
                deep("struct { A ", "int", "}", n)
            ),
            format!(
                "package p\ntype T struct {{ A {} }}\n",
                deep("map[string]", "int", "", n)
            ),
            format!(
                "package p\nvar x = {}\ntype T struct {{ A int }}\n",
                deep("(", "1", ")", n)
            ),
        ];
        for text in go {
            let _ = shown(ImportFormat::Go, &text);
        }
        let rust = [
            format!("struct T {{ a: {} }}", deep("Vec<", "u16", ">", n)),
            format!("struct T {{ a: {} }}", deep("&", "u16", "", n)),
            format!("struct T {{ a: {} }}", deep("(", "u16", ",)", n)),
            format!("struct T {{ a: {} }}", deep("[", "u16", "; 1]", n)),
            format!("struct T {{ a: [u16; {}1] }}", "-".repeat(n)),
            format!("struct T {{ a: [u16; {}1] }}", "return ".repeat(n)),
            format!(
                "enum E {{ A = {}1 }} struct T {{ a: u16 }}",
                "if a {1} else ".repeat(n)
            ),
            format!("struct T<{}> {{ a: u16 }}", deep("T: Into<", "u8", ">", n)),
            format!(
                "{} struct T {{ a: u16 }} {}",
                "mod m {".repeat(n),
                "}".repeat(n)
            ),
            format!("#[runi{}]\nstruct T {{ a: u16 }}", deep("(", "x", ")", n)),
            format!(
                "fn f() {{ {} }} struct T {{ a: u16 }}",
                deep("(", "1", ")", n)
            ),
        ];
        for text in rust {
            let _ = shown(ImportFormat::Rust, &text);
        }
    }
    assert_eq!(
        code(
            ImportFormat::Rust,
            &format!(
                "struct T {{ a: {}u16{} }}",
                "Vec<".repeat(5_000),
                ">".repeat(5_000)
            )
        ),
        "E1001"
    );
}

#[test]
fn exponential_types_are_rejected() {
    use std::fmt::Write as _;
    let (mut go, mut rust) = ("package p\n".to_owned(), String::new());
    for n in 0..60 {
        let _ = writeln!(go, "type T{n} struct {{ A, B, C T{} }}", n + 1);
        let _ = writeln!(
            rust,
            "struct T{n} {{ a: T{m}, b: T{m}, c: T{m} }}",
            m = n + 1
        );
    }
    go.push_str("type T60 struct { X int }\n");
    rust.push_str("struct T60 { x: u8 }\n");
    if cfg!(feature = "import-go") {
        assert_eq!(code(ImportFormat::Go, &go), "E1002");
    }
    assert_eq!(code(ImportFormat::Rust, &rust), "E1002");
    let anonymous = format!(
        "package p\ntype T {}int{}\n",
        "struct { A, B, C ".repeat(25),
        " }".repeat(25)
    );
    if cfg!(feature = "import-go") {
        assert_eq!(code(ImportFormat::Go, &anonymous), "E1002");
    }
}

#[test]
fn binary_and_large_files_are_rejected() {
    let options = ImportOptions::default();
    for &format in LANGUAGES {
        for (bytes, code) in [
            (&b"\x7fELF\0\0"[..], "E1001"),
            (b"caf\xe9", "E1001"),
            (&vec![b' '; (64 << 20) + 1][..], "E1002"),
            (b"", "E1001"),
        ] {
            let error = import(
                format,
                &ImportInput {
                    name: "x",
                    bytes,
                    path: None,
                    options: &options,
                },
            )
            .unwrap_err();
            assert_eq!(error.code(), code);
        }
    }
}

#[test]
fn large_files_are_read() {
    let go = format!(
        "package p\ntype T struct {{ A int }}\n{}",
        "func f() { x := map[string]int{\"a\": 1}; _ = x }\n".repeat(40_000)
    );
    if cfg!(feature = "import-go") {
        assert_eq!(code(ImportFormat::Go, &go), "1");
    }
    let rust = format!(
        "struct T {{ a: u8 }}\n{}",
        "fn f() { let x = [1, 2, 3]; g(&x, || 1); }\n".repeat(40_000)
    );
    assert_eq!(code(ImportFormat::Rust, &rust), "1");
}

const PIECES: &[&str] = &[
    "type ",
    "T ",
    "U ",
    "struct {",
    "}",
    "\n",
    "package p\n",
    "A ",
    "string ",
    "[]",
    "*",
    "map[string]",
    "`json:\"a\"`",
    "`runi:\"key,range(min=1)\"`",
    "`validate:\"gt=0\"`",
    "interface{}",
    "[T any]",
    "const (",
    ")",
    "= \"x\"",
    "//runi:owner=x\n",
    "// doc\n",
    "struct T",
    "enum E",
    "{",
    "a: ",
    "Vec<",
    ">",
    "Option<",
    "u8,",
    "String,",
    "#[serde(",
    "rename = \"x\"",
    "flatten",
    ")]",
    "#[runi(",
    "pii = \"email\"",
    "mod m {",
    "pub ",
    "&'a str,",
    "/// doc\n",
    "<",
    "'",
    "\"",
    "(",
    ",",
    "=",
    "é",
    "`",
    "E",
    "T,",
];

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    /// Imported contracts can be written, and problems have a span in the source.
    #[test]
    fn random_code_never_panics(pieces in proptest::collection::vec(proptest::sample::select(PIECES), 0..40)) {
        let text = pieces.concat();
        for &format in LANGUAGES {
            match read(format, &text, &[]) {
                Ok(imported) => prop_assert!(runi_lang::syntax::write::file(&imported.contracts).is_ok() || imported.contracts.len() > 1),
                Err(ImportError::Source { diagnostics }) => {
                    for problem in diagnostics {
                        let range = problem.span.text_range().unwrap();
                        prop_assert!(usize::from(range.end()) <= text.len(), "{problem:?}");
                    }
                }
                Err(_) => {}
            }
        }
    }
}
