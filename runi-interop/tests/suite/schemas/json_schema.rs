//! Contracts from and to JSON Schema; the meta-schema checks exported ones.

use crate::schemas::support::{contract, export, import, import_unchecked, losses, problems, read};
use proptest::prelude::*;
use runi_interop::ImportedContracts;
use runi_interop::export::ExportFormat as To;
use runi_interop::import::ImportFormat as From;
use runi_lang::syntax::write;
use runi_model::contract::Field;
use serde_json::{Value, json};

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn contracts_survive_a_round_trip(contract in contract()) {
        let (text, _) = export(To::JsonSchema, &contract);
        let imported = import_unchecked(From::JsonSchema, "a.schema.json", &text);
        let imported = imported.map_err(|error| TestCaseError::fail(format!("{}\n{text}", problems("a.schema.json", &text, &error))))?;
        prop_assert_eq!(&imported.contracts, &vec![contract], "{}", text);
        prop_assert_eq!(losses(&imported), "", "{}", text);
    }

    #[test]
    fn exported_schemas_are_valid(contract in contract()) {
        let (text, _) = export(To::JsonSchema, &contract);
        let document: Value = serde_json::from_str(&text).unwrap();
        prop_assert!(jsonschema::meta::validate(&document).is_ok(), "{}", text);
        prop_assert!(jsonschema::validator_for(&document).is_ok(), "{}", text);
    }

    #[test]
    fn random_schemas_never_panic(schema in schema()) {
        let text = serde_json::to_string_pretty(&schema).unwrap();
        match import(From::JsonSchema, "a.schema.json", &text) {
            Ok(imported) => {
                let written = write::file(&imported.contracts);
                prop_assert!(written.is_ok(), "{written:?}\n{text}");
            }
            Err(error) => prop_assert!(error.code() == "E1001", "{}", error),
        }
    }
}

/// Random schemas, valid or not.
fn schema() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![
        Just(json!(null)),
        any::<bool>().prop_map(Value::from),
        (-5..300_i64).prop_map(Value::from),
        "[a-z\n\"]{0,3}".prop_map(Value::from),
        Just(json!(1e30)),
        Just(json!(-0.5))
    ];
    let reference = prop::sample::select(vec![
        "#",
        "#/properties/a",
        "#/$defs/x",
        "#/$defs/y",
        "#nowhere",
        "https://example.com/x.json",
        "b.json",
    ]);
    let kind = prop::sample::select(vec![
        "string", "number", "integer", "boolean", "object", "array", "null", "strnig",
    ]);
    let keyword = prop::sample::select(vec![
        "minimum",
        "maximum",
        "exclusiveMinimum",
        "exclusiveMaximum",
        "multipleOf",
        "minLength",
        "maxLength",
        "minItems",
        "maxItems",
        "const",
        "default",
        "title",
        "description",
        "pattern",
        "format",
        "deprecated",
        "required",
        "uniqueItems",
        "contentEncoding",
        "x-runi-type",
        "x-runi-range",
    ]);
    let leaf = prop_oneof![
        reference.prop_map(|target| json!({"$ref": target})),
        kind.clone().prop_map(|kind| json!({"type": kind})),
        (kind, keyword, scalar.clone())
            .prop_map(|(kind, keyword, value)| json!({"type": kind, keyword: value})),
        prop::collection::vec(scalar.clone(), 0..3).prop_map(|values| json!({"enum": values})),
        scalar,
    ];
    leaf.prop_recursive(4, 24, 4, |inner| {
        let key = prop::sample::select(vec!["a", "b", "c d", "", "x\ny"]);
        let objects = prop::collection::btree_map(key, inner.clone(), 0..4);
        let lists = prop::collection::vec(inner.clone(), 0..4);
        let word = prop::sample::select(vec!["allOf", "oneOf", "anyOf", "items", "prefixItems"]);
        prop_oneof![
            (objects.clone(), any::<bool>()).prop_map(|(properties, closed)| json!({"type": "object", "properties": properties, "required": ["a", "e"], "additionalProperties": !closed})),
            (objects.clone(), objects).prop_map(|(properties, defs)| {
                let defs: serde_json::Map<String, Value> = defs.into_iter().zip(["x", "y"]).map(|((_, schema), name)| (name.to_owned(), schema)).collect();
                json!({"properties": properties, "$defs": defs})
            }),
            (word, lists).prop_map(|(word, list)| json!({word: list})),
            inner.clone().prop_map(|item| json!({"type": "array", "items": item, "minItems": 1})),
            inner.prop_map(|value| json!({"type": ["object", "null"], "additionalProperties": value})),
        ]
    })
}

#[test]
fn every_keyword_that_is_read() {
    let text = read("json-schema/keywords.schema.json");
    let imported = import(From::JsonSchema, "keywords.schema.json", &text)
        .unwrap_or_else(|error| panic!("{}", problems("k", &text, &error)));
    let written = write::file(&imported.contracts).unwrap();
    test_support::assert_snapshot!(format!("{written}\n--- not kept\n{}\n", losses(&imported)));
}

#[test]
fn invalid_schemas_have_line_numbers() {
    let cases = [
        ("not JSON", "{\n  \"type\": \"object\",\n}"),
        ("a list", "[]"),
        ("about text", "{\"type\": \"string\"}"),
        ("twice", "{\"type\": \"object\",\n \"type\": \"object\"}"),
        (
            "wrong everywhere",
            "{\n\"type\": \"object\",\n\"title\": 5,\n\"description\": [],\n\"required\": \"a\",\n\"properties\": {\n\"a\": {\"type\": 3},\n\"b\": 7,\n\"c\": {\"type\": \"string\", \"minLength\": -1, \"pattern\": 2,\n \"format\": {}},\n\"d\": {\"enum\": 3},\n\"e\": {\"oneOf\": {}},\n\"f\": {\"$ref\": 1},\n\"g\": {\"type\": \"number\", \"minimum\": \"low\", \"multipleOf\": []},\n\"h\": {\"type\": \"object\", \"properties\": []},\n\"i\": {\"type\": \"string\", \"x-runi-range\": 4}\n}}",
        ),
    ];
    let mut report = String::new();
    for (what, text) in cases {
        let error = import(From::JsonSchema, "a.json", text).unwrap_err();
        report += &format!("{what}\n{}\n\n", problems("a.json", text, &error));
    }
    test_support::assert_snapshot!(report);
}

#[test]
fn an_unknown_type_is_read_as_json() {
    let schema = json!({"title": "A", "required": ["a", "b"], "properties": {
        "a": {"type": "NonNegativeNumber"},
        "b": {"type": "array", "items": {"type": ["string", "BusinessCenter"]}},
    }});
    let imported = import(From::JsonSchema, "a.json", &schema.to_string()).unwrap();

    let fields = &imported.contracts[0].fields;
    let types: Vec<String> = fields.iter().map(|field| field.ty.to_string()).collect();
    assert_eq!(types, ["json", "list<json>"]);
    assert_eq!(
        shown_losses(&imported),
        [
            "a: `NonNegativeNumber` is not a type of JSON Schema; the value is read as `json` and not checked",
            "b[]: `BusinessCenter` is not a type of JSON Schema; the value is read as `json` and not checked",
        ]
    );
}

#[test]
fn the_described_values_of_an_enum_are_one_loss() {
    let schema = json!({"title": "A", "required": ["side"], "properties": {"side": {"oneOf": [
        {"enum": ["Buy"], "title": "Buy"},
        {"enum": ["Sell"], "title": "Sell", "description": "A sale."},
        {"const": "Lend", "description": "A loan."},
    ]}}});
    let imported = import(From::JsonSchema, "a.json", &schema.to_string()).unwrap();

    let ty = &imported.contracts[0].fields[0].ty;
    assert_eq!(ty.to_string(), "enum(Buy, Sell, Lend)");
    let mut found = shown_losses(&imported);
    found.retain(|loss| loss.contains("dropped"));
    assert_eq!(
        found,
        ["side: an enum keeps only its values; dropped: `description`, `title`"]
    );
}

#[test]
fn a_loss_of_the_whole_schema_has_no_path() {
    let schema = json!({"title": "A", "properties": {"a": {"type": "string"}}});
    let imported = import(From::JsonSchema, "a.json", &schema.to_string()).unwrap();

    assert_eq!(
        shown_losses(&imported),
        ["optional properties that cannot be null in JSON can be null in the contract: `a`"]
    );
}

#[test]
fn the_rules_of_nested_values_are_imported() {
    let item = json!({"type": "object", "required": ["sku", "note"], "properties": {
        "sku": {"type": "string", "maxLength": 8},
        "note": {"type": ["string", "null"]},
        "share": {"type": "number", "maximum": 1},
    }});
    let schema = json!({"title": "A", "properties": {
        "items": {"type": "array", "items": item},
        "either": {"oneOf": [item, {"type": "object", "properties": {"id": {"type": "string"}}}]},
    }});
    let imported = import(From::JsonSchema, "a.json", &schema.to_string()).unwrap();

    let fields = imported.contracts[0].fields.iter();
    let mut found = Vec::new();
    for (_, nested) in fields.flat_map(Field::nested_fields) {
        let rules = nested.rules.value_rules();
        found.extend(rules.map(|(tag, _)| format!("{} @{tag}", nested.name)));
    }
    assert_eq!(
        found,
        [
            "items[] @required",
            "items[].sku @required",
            "items[].sku @length",
            "items[].share @range",
        ]
    );
    assert!(losses(&imported).contains("the rules of `.sku`"));
}

/// The type of a required property, and whether its field is `@required`.
fn required_property(property: &Value) -> (String, bool) {
    let schema = json!({"title": "A", "required": ["a"], "properties": {"a": property}, "$defs": {
        "null": {"type": "null"},
        "optional": {"anyOf": [{"type": "integer"}, {"type": "null"}]},
    }});
    let imported = import(From::JsonSchema, "a.json", &schema.to_string()).unwrap();
    let field = &imported.contracts[0].fields[0];
    (field.ty.to_string(), field.is_required())
}

#[test]
fn a_required_property_that_accepts_null_is_optional() {
    let int = json!({"type": "integer"});
    for (property, ty) in [
        (
            json!({"anyOf": [{"type": "string"}, {"type": "null"}]}),
            "string",
        ),
        (json!({"oneOf": [{"type": "null"}, int]}), "int64"),
        (json!({"type": ["integer", "null"]}), "int64"),
        (json!({"type": "integer", "nullable": true}), "int64"),
        (
            json!({"type": ["integer", "null"], "required": true}),
            "int64",
        ),
        (json!({"$ref": "#/$defs/optional"}), "int64"),
        (json!({"allOf": [{"$ref": "#/$defs/optional"}]}), "int64"),
        (json!({"anyOf": [int, {"$ref": "#/$defs/null"}]}), "int64"),
        (json!({"anyOf": [int, {"type": ["null"]}]}), "int64"),
        (json!({"anyOf": [int, {"const": null}]}), "int64"),
        (json!({"anyOf": [int, {"enum": [null]}]}), "int64"),
        (
            json!({"anyOf": [int, {"type": ["number", "null"]}]}),
            "float64",
        ),
        (
            json!({"anyOf": [{"enum": ["x"]}, {"type": "null"}]}),
            "enum(x)",
        ),
        (json!({"enum": ["x", null]}), "enum(x)"),
        (json!({"const": null}), "string"),
        (json!({}), "string"),
    ] {
        assert_eq!(
            required_property(&property),
            (ty.to_owned(), false),
            "{property}"
        );
    }
}

#[test]
fn a_required_property_that_rejects_null_is_required() {
    for property in [
        json!({"anyOf": [{"type": "string"}, {"type": "integer"}]}),
        json!({"oneOf": [{"const": "x"}, {"const": "y"}]}),
        json!({"type": "integer", "$ref": "#/$defs/optional"}),
        json!({"type": "string", "enum": ["x", null]}),
        json!({"type": ["string", "null"], "enum": ["x"]}),
        json!({"not": {"type": "null"}}),
        json!({"properties": {"b": {"type": "string"}}}),
    ] {
        assert!(required_property(&property).1, "{property}");
    }
}

fn shown_losses(imported: &ImportedContracts) -> Vec<String> {
    imported.losses.iter().map(ToString::to_string).collect()
}

#[test]
fn recursive_alternatives_end() {
    let alternatives = json!([{"$ref": "#/properties/a"}, {"type": "string"}]);
    let direct =
        json!({"title": "A", "type": "object", "properties": {"a": {"anyOf": alternatives}}});
    let merged = json!({"title": "A", "type": "object", "properties": {"a": {"oneOf": [{"anyOf": alternatives}]}}});
    let items = json!({"title": "A", "type": "object", "properties": {"a": {"anyOf": [{"type": "array", "items": {"$ref": "#/properties/a"}}]}}});
    let root = json!({"title": "A", "type": "object", "properties": {"a": {"type": "string"}}, "anyOf": [{"$ref": "#"}, {"type": "object"}]});
    // Then the type of the whole schema is unknown.
    assert_eq!(
        import(From::JsonSchema, "a.schema.json", &root.to_string())
            .unwrap_err()
            .code(),
        "E1001"
    );
    for schema in [direct, merged, items] {
        let imported = import(From::JsonSchema, "a.schema.json", &schema.to_string()).unwrap();
        assert_eq!(imported.contracts[0].fields[0].name, "a", "{schema}");
        assert!(
            losses(&imported).contains("is recursive"),
            "{schema}\n{}",
            losses(&imported)
        );
    }
}

#[test]
fn recursive_schemas_end() {
    let tree = json!({"title": "Tree", "type": "object", "properties": {
        "value": {"type": "string"},
        "left": {"$ref": "#"},
        "children": {"type": "array", "items": {"$ref": "#"}},
        "self": {"$ref": "#/$defs/loop"},
        "both": {"allOf": [{"$ref": "#/$defs/a"}]},
    }, "$defs": {
        "loop": {"$ref": "#/$defs/loop"},
        "a": {"allOf": [{"$ref": "#/$defs/b"}], "properties": {"x": {"$ref": "#/$defs/b"}}},
        "b": {"allOf": [{"$ref": "#/$defs/a"}]},
    }});
    // Each type contains the next one twice, so there would be 2^40 fields.
    let mut defs = serde_json::Map::new();
    for n in 0..40 {
        let next = json!({"$ref": format!("#/$defs/t{}", n + 1)});
        defs.insert(
            format!("t{n}"),
            json!({"type": "object", "properties": {"l": next, "r": next}}),
        );
    }
    defs.insert("t40".to_owned(), json!({"type": "string"}));
    let wide = json!({"title": "Wide", "type": "object", "properties": {"t": {"$ref": "#/$defs/t0"}}, "$defs": defs});
    let remote = json!({"title": "Remote", "type": "object", "properties": {
        "a": {"$ref": "https://example.com/schemas/a.json#/definitions/A"},
        "b": {"$ref": "/etc/passwd"},
        "c": {"$ref": "../../../../etc/hostname"},
        "d": {"$ref": "#/definitions/none"},
    }});
    let mut report = String::new();
    for schema in [tree, wide, remote] {
        let text = serde_json::to_string_pretty(&schema).unwrap();
        let imported = import(From::JsonSchema, "a.json", &text).unwrap();
        write::file(&imported.contracts).unwrap();
        let lines: Vec<&str> = losses(&imported).leak().lines().collect();
        report += &format!(
            "{}: {} losses\n{}\n\n",
            imported.contracts[0].name,
            lines.len(),
            lines[..lines.len().min(12)].join("\n")
        );
    }
    test_support::assert_snapshot!(report);
}

#[test]
fn deep_schemas_are_truncated() {
    // Schemas that are nested 3000 times.
    let chain = |link: &dyn Fn(Value) -> Value| {
        let mut defs = serde_json::Map::new();
        for n in 0..3_000 {
            defs.insert(
                format!("t{n}"),
                link(json!({"$ref": format!("#/$defs/t{}", n + 1)})),
            );
        }
        defs.insert("t3000".to_owned(), json!({"type": "string"}));
        json!({"title": "Chain", "type": "object", "properties": {"t": {"$ref": "#/$defs/t0"}}, "$defs": defs})
    };
    let lists = chain(&|next| json!({"type": "array", "items": next}));
    let alternatives = chain(&|next| json!({"anyOf": [next, {"type": "integer"}]}));
    let objects = chain(&|next| json!({"type": "object", "properties": {"a": next}}));
    let merged = chain(&|next| json!({"allOf": [next]}));
    for (what, schema) in [
        ("lists", lists),
        ("alternatives", alternatives),
        ("objects", objects),
        ("merged", merged),
    ] {
        let imported = import(From::JsonSchema, "a.schema.json", &schema.to_string())
            .unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_eq!(imported.contracts[0].fields[0].name, "t", "{what}");
        assert!(
            what == "merged" || losses(&imported).contains("deep"),
            "{what}\n{}",
            losses(&imported)
        );
    }
}

#[test]
fn hostile_documents_are_rejected() {
    let deep = format!(
        "{{\"type\": \"object\", \"properties\": {{\"a\": {}1{}}}}}",
        "[".repeat(100_000),
        "]".repeat(100_000)
    );
    let many = format!("[{}1]", "1,".repeat(2_000_000));
    let large = format!("{{\"description\": \"{}\"}}", "x".repeat(50 * 1024 * 1024));
    for text in [deep, many, large] {
        assert_eq!(
            import(From::JsonSchema, "a.json", &text)
                .unwrap_err()
                .code(),
            "E1002"
        );
    }
}
