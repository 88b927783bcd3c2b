//! Checks the OpenAPI document against the route tables and error codes, and the tables of `docs/reference/routes.md` and
//! `docs/reference/errors.md`.
//!
//! `WRITE_DOCS=1 cargo test -p gateway the_api_pages` writes these tables.

use std::collections::BTreeSet;
use std::path::Path;

use gateway::auth::Permission;
use gateway::error::Code;
use gateway::routes::{
    ADMIN_ROUTES, AdminRoute, ConsoleUse, ROUTES, RequiredPermissions, Route, Scope,
};
use serde_json::Value;

use crate::schema::DOCUMENT;

#[test]
fn every_route_has_an_operation_with_an_id_of_its_own() {
    let paths = DOCUMENT["paths"].as_object().expect("paths").values();
    let operations = paths.flat_map(|path| path.as_object().expect("operations").values());
    let ids: BTreeSet<_> = operations
        .map(|operation| operation["operationId"].as_str())
        .collect();
    // Both listeners have `/readyz`.
    assert_eq!(ids.len(), ROUTES.len() + ADMIN_ROUTES.len() - 1);
}

#[test]
fn open_routes_are_open_and_the_others_may_answer_401() {
    let document = &*DOCUMENT;
    for route in ROUTES {
        let operation = &document["paths"][route.path][route.method.as_str().to_lowercase()];
        assert_eq!(
            operation["security"] == serde_json::json!([]),
            route.is_open() && !route.path.contains("/workers/"),
            "{route:?}"
        );
        assert_eq!(
            operation["responses"]["401"].is_null(),
            // Those below the top level take a credential in the body or the cookie.
            route.is_open() && !route.path[1..].contains('/'),
            "{route:?}"
        );
        let names = operation["parameters"].to_string();
        assert_eq!(
            route.path.contains("{id}"),
            names.contains("#/components/parameters/Id\""),
            "{route:?}"
        );
    }
}

#[test]
fn every_code_and_status_is_in_the_document_and_no_other() {
    let document = &*DOCUMENT;
    let words = document["components"]["schemas"]["Error"]["properties"]["code"]["enum"]
        .as_array()
        .expect("words");
    let words: Vec<_> = words
        .iter()
        .map(|word| word.as_str().expect("a word"))
        .collect();
    assert_eq!(
        words,
        Code::ALL.iter().map(|code| code.word()).collect::<Vec<_>>()
    );
    let responses = &document["components"]["responses"];
    for code in Code::ALL {
        let response = &responses[format!("E{}", code.status())];
        assert!(
            response["description"]
                .as_str()
                .is_some_and(|text| text.contains(code.word())),
            "{code:?}"
        );
    }
}

#[test]
fn no_map_asks_for_keys_that_json_cannot_have() {
    for rest in DOCUMENT.to_string().split("\"propertyNames\":").skip(1) {
        let (keys, _) = rest.split_once('}').expect("an object");
        assert!(keys.contains("\"string\""), "{keys}");
    }
}

#[test]
fn every_reference_is_valid_and_every_component_is_used() {
    let document = &*DOCUMENT;
    let mut used = BTreeSet::new();
    collect(document, &mut used);
    for reference in &used {
        let pointer = reference.strip_prefix('#').expect("within the document");
        assert!(document.pointer(pointer).is_some(), "{reference}");
    }
    for kind in ["schemas", "parameters", "headers", "responses"] {
        for name in document["components"][kind]
            .as_object()
            .expect("components")
            .keys()
        {
            assert!(
                used.contains(&format!("#/components/{kind}/{name}")),
                "{kind}/{name} is not used"
            );
        }
    }
}

fn collect(value: &Value, used: &mut BTreeSet<String>) {
    match value {
        Value::Object(members) => {
            if let Some(Value::String(reference)) = members.get("$ref") {
                used.insert(reference.clone());
            }
            members.values().for_each(|value| collect(value, used));
        }
        Value::Array(items) => items.iter().for_each(|value| collect(value, used)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn route_line(route: &Route) -> String {
    let (role, scoped) = match route.needs {
        RequiredPermissions::Nothing if route.path.contains("/workers/") => ("worker key", ""),
        RequiredPermissions::Nothing => ("no key", ""),
        RequiredPermissions::Key(permission, scope) => (
            match permission {
                Permission::Read => "reader",
                Permission::Write => "member",
                Permission::Delete => "member without `noDelete`",
                Permission::Manage => "owner",
                Permission::ReadCosts => "any but agent",
                Permission::Browse => "agent or member",
                Permission::ReadHealth => "agent or reader",
                Permission::Pay => "billing or owner",
            },
            match scope {
                // Its handler refuses keys for a tag or a prefix.
                Scope::Session if route.operation.id == "undeleteSession" => "session",
                Scope::Session => "tag, prefix, session",
                Scope::Sessions => "tag, prefix",
                Scope::Tenant => "none",
            },
        ),
    };
    let console = match route.operation.console {
        ConsoleUse::Refused => "",
        ConsoleUse::Free => "free",
        ConsoleUse::Counted => "counted",
    };
    let Route { method, path, .. } = route;
    format!(
        "| `{method} {path}` | {} | {role} | {scoped} | {console} |\n",
        route.operation.summary
    )
}

fn admin_line(route: &AdminRoute) -> String {
    let key = if route.needs_operator_key() {
        "operator"
    } else if route.handler == gateway::routes::AdminHandler::Node
        && route.method != http::Method::GET
    {
        "operator, with `admin.require_key`"
    } else {
        "none"
    };
    let AdminRoute { method, path, .. } = route;
    format!(
        "| `{method} {path}` | {} | {key} |\n",
        route.operation.summary
    )
}

/// Replaces the rows of the table that has this head.
fn with_rows(page: &str, head: &str, rows: impl Iterator<Item = String>) -> String {
    let (before, rest) = page.split_once(head).expect("the table is there");
    let (_, after) = rest.split_once("\n\n").expect("text follows the table");
    let rule = "---|".repeat(head.matches(" |").count());
    format!(
        "{before}{head}\n|{rule}\n{}\n{after}",
        rows.collect::<String>()
    )
}

/// Compares a page of `docs` with what `generate` makes of it. With `WRITE_DOCS`, writes that instead.
fn check_page(name: &str, generate: impl FnOnce(&str) -> String) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../docs")
        .join(name);
    let written = std::fs::read_to_string(&file).expect("the page is there");
    let page = generate(&written);
    #[expect(clippy::disallowed_methods, reason = "a switch of this test")]
    if std::env::var("WRITE_DOCS").is_ok() {
        return std::fs::write(&file, &page).expect("the page can be written");
    }
    assert!(
        written == page,
        "docs/{name} is not what the source says: WRITE_DOCS=1 cargo test -p gateway the_api_pages writes it"
    );
}

#[test]
fn the_api_pages_have_every_route_and_every_error() {
    check_page("reference/routes.md", |written| {
        let page = with_rows(
            written,
            "| route | purpose | role | scoped keys | console |",
            ROUTES.iter().map(route_line),
        );
        with_rows(
            &page,
            "| route | purpose | key |",
            ADMIN_ROUTES.iter().map(admin_line),
        )
    });
    let error_line = |code: &Code| {
        format!(
            "| {} | `{}` | {} |\n",
            code.status(),
            code.word(),
            code.help()
        )
    };
    check_page("reference/errors.md", |written| {
        with_rows(
            written,
            "| status | code | meaning |",
            Code::ALL.iter().map(error_line),
        )
    });
}
