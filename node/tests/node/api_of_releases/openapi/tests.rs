//! Changes of a small document, and the difference that each one makes.

use serde_json::json;

use super::super::report::lines;
use super::*;

const OPERATION: &str = "/paths/~1a~1{id}/post";
const THING: &str = "/components/schemas/Thing";

fn document() -> Value {
    let thing = json!({"application/json": {"schema": {"$ref": "#/components/schemas/Thing"}}});
    json!({
        "security": [{"bearer": []}, {"basic": []}],
        "paths": {"/a/{id}": {"post": {
            "operationId": "a",
            "parameters": [
                {"name": "id", "in": "path", "required": true, "schema": {"type": "string"}},
                {"name": "If-Match", "in": "header", "schema": {"type": "string"}},
                {"name": "limit", "in": "query", "schema": {"type": "integer", "maximum": 10, "default": 5}},
            ],
            "requestBody": {"content": thing},
            "responses": {
                "200": {"headers": {"ETag": {"schema": {"type": "string"}}}, "content": thing},
                "404": {"description": "none"},
            },
        }}},
        "components": {"schemas": {"Thing": {
            "type": "object",
            "properties": {"name": {"type": "string"}, "role": {"enum": ["reader", "owner"]}},
            "required": ["name"],
        }}},
    })
}

/// The differences after the value at a place became another one, or was removed.
fn after(pointer: &str, value: Value) -> String {
    let mut new = document();
    let (parent, name) = pointer.rsplit_once('/').unwrap();
    let name = name.replace("~1", "/");
    match new.pointer_mut(parent).unwrap() {
        Value::Object(members) if value.is_null() => drop(members.remove(&name)),
        Value::Object(members) => drop(members.insert(name, value)),
        list => list[name.parse::<usize>().unwrap()] = value,
    }
    lines(&differences(&document(), &new)).join("; ")
}

#[test]
fn a_missing_part_of_an_operation_is_a_difference() {
    for (part, expected) in [
        ("", "POST /a/{id}: is gone"),
        ("/responses/404", "POST /a/{id} 404: is gone"),
        (
            "/responses/200/headers/ETag",
            "POST /a/{id} 200 header ETag: is gone",
        ),
        (
            "/requestBody/content/application~1json",
            "POST /a/{id} body: application/json is gone",
        ),
        (
            "/operationId",
            "POST /a/{id}: operationId is null, was \"a\"",
        ),
    ] {
        assert_eq!(after(&format!("{OPERATION}{part}"), Value::Null), expected);
    }
    let said = after("/security", json!([{"bearer": []}]));
    assert_eq!(
        said,
        r#"POST /a/{id}: does not accept the credential {"basic":[]} any more"#
    );
}

#[test]
fn a_parameter_that_accepts_less_is_a_difference() {
    let changed = |index: usize, parameter: Value| {
        after(&format!("{OPERATION}/parameters/{index}"), parameter)
    };
    let other = json!({"name": "If-None-Match", "in": "header"});
    assert_eq!(
        changed(1, other),
        "POST /a/{id}: header parameter if-match is gone"
    );
    let required =
        json!({"name": "if-match", "in": "header", "required": true, "schema": {"type": "string"}});
    assert_eq!(
        changed(1, required),
        "POST /a/{id}: header parameter if-match is required now"
    );
    let limit =
        |schema: Value| changed(2, json!({"name": "limit", "in": "query", "schema": schema}));
    let place = "POST /a/{id} query parameter limit";
    let said = limit(json!({"type": "integer", "maximum": 9, "default": 5}));
    assert_eq!(said, format!("{place}: maximum is 9, was 10"));
    let said = limit(json!({"type": "integer", "default": 10}));
    assert_eq!(said, format!("{place}: default is 10, was 5"));
    let said = limit(json!({"type": "string", "default": 5}));
    assert_eq!(said, format!("{place}: is string, was integer"));
    assert_eq!(limit(json!({"type": ["number", "null"], "default": 5})), "");
}

#[test]
fn a_changed_component_is_reported_once_for_each_side() {
    let role = "/properties/role";
    let (request, answer) = ("schemas/Thing (request)", "schemas/Thing (answer)");
    for (part, value, expected) in [
        (
            role,
            Value::Null,
            format!("{request}.role: is gone; {answer}.role: is gone"),
        ),
        (
            "/properties/role/enum",
            json!(["reader"]),
            format!("{request}.role: \"owner\" is gone; {answer}.role: \"owner\" is gone"),
        ),
        (
            "/required",
            json!(["name", "role"]),
            format!("{request}.role: is required now"),
        ),
        (
            "/required",
            json!([]),
            format!("{answer}.name: may be missing now"),
        ),
        (
            "/additionalProperties",
            json!(false),
            [request, answer]
                .map(|place| format!("{place}: does not accept other members any more"))
                .join("; "),
        ),
        (
            "/properties/name",
            json!({"type": ["string", "null"]}),
            format!("{answer}.name: is null or string, was string"),
        ),
        ("/properties/new", json!({"type": "string"}), String::new()),
        (
            "/properties/role/enum",
            json!(["reader", "owner", "new"]),
            String::new(),
        ),
    ] {
        assert_eq!(after(&format!("{THING}{part}"), value), expected);
    }
}

#[test]
fn a_request_line_belongs_to_one_operation() {
    let all = operations(&document());
    assert_eq!(all, ["POST /a/{id}"]);
    assert!(is_request_of("POST /a/<thing>?b=c/d", &all[0]));
    for other in ["GET /a/1", "POST /a", "POST /a/1/b", "POST /b/1"] {
        assert!(!is_request_of(other, &all[0]), "{other}");
    }
}
