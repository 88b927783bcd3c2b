//! Checks an answer against the OpenAPI document: its status, its media type and its JSON. The test client calls this
//! for every answer.
//!
//! It is stricter than JSON Schema: an object with `properties` may have other members only if its schema says so. It
//! does not check `format`, `pattern`, bounds, headers or compressed bodies.

use std::sync::LazyLock;

use gateway::routes::openapi;
use http::{Method, StatusCode, Uri};
use serde_json::{Value, json};

use crate::client::{Reply, get, post};
use crate::setup::Setup;

pub(crate) static DOCUMENT: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(&openapi::DOCUMENT).expect("json"));

fn resolve(value: &Value) -> &Value {
    let pointer = value["$ref"]
        .as_str()
        .and_then(|text| text.strip_prefix('#'));
    pointer.map_or(value, |pointer| {
        DOCUMENT.pointer(pointer).expect("a valid reference")
    })
}

/// The operation of a request, or null.
fn operation(method: &Method, target: &Uri) -> &'static Value {
    let path = gateway::path::split(target.path()).path;
    let fits = |(wanted, part): (&str, &str)| wanted == part || wanted.starts_with('{');
    let mut paths = DOCUMENT["paths"].as_object().expect("paths").iter();
    let found = paths.find(|(wanted, _)| {
        wanted.split('/').count() == path.split('/').count()
            && wanted.split('/').zip(path.split('/')).all(fits)
    });
    let listed = match *method {
        Method::HEAD | Method::CONNECT => &Method::GET,
        _ => method,
    };
    found.map_or(&Value::Null, |(_, item)| {
        &item[listed.as_str().to_lowercase()]
    })
}

/// Returns the first difference between an answer and the document.
pub(crate) fn check_answer(method: &Method, target: &Uri, reply: &Reply) -> Result<(), String> {
    let (operation, status) = (operation(method, target), reply.status.as_str());
    if method == Method::OPTIONS && reply.status == StatusCode::NO_CONTENT {
        return Ok(());
    }
    // Each listener answers 404 to the routes of the other one.
    let response =
        if operation.is_null() || status == "404" && operation["responses"][status].is_null() {
            let is_unrouted = operation.is_null() || reply.code() == "route_not_found";
            let error = &DOCUMENT["components"]["responses"][format!("E{status}")];
            if is_unrouted { error } else { &Value::Null }
        } else {
            resolve(&operation["responses"][status])
        };
    if response.is_null() {
        return Err("the status is not listed".to_owned());
    }
    if method == Method::HEAD || response["content"].is_null() && reply.body.is_empty() {
        return Ok(());
    }
    let media_type = reply
        .header("content-type")
        .split(';')
        .next()
        .unwrap_or_default();
    let Some(content) = response["content"].get(media_type) else {
        return Err(format!("the media type `{media_type}` is not listed"));
    };
    // The body of the last one comes from the tests' own `Hooks`.
    if media_type != "application/json"
        || !reply.header("content-encoding").is_empty()
        || operation["operationId"] == "showCluster"
    {
        return Ok(());
    }
    // Almost any object is a storage state, so a read without `format` must fit the first form, the session.
    let has_format = target
        .query()
        .is_some_and(|query| query.contains("format="));
    let schema = &content["schema"];
    let first = schema["anyOf"]
        .get(0)
        .filter(|_| status == "200" && !has_format);
    check(first.unwrap_or(schema), &reply.json(), "body")
}

fn has_type(value: &Value, name: &Value) -> bool {
    match name.as_str().expect("the name of a type") {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        other => panic!("there is no type {other}"),
    }
}

/// Returns the first difference between a value and a schema.
pub(crate) fn check(schema: &Value, value: &Value, place: &str) -> Result<(), String> {
    let schema = resolve(schema);
    let list = |word: &str| schema[word].as_array();
    if let Some(alternatives) = list("oneOf").or_else(|| list("anyOf")) {
        let differences = alternatives
            .iter()
            .map(|one| check(one, value, place).err());
        let differences: Option<Vec<_>> = differences.collect();
        return differences.map_or(Ok(()), |all| Err(all.join(", or ")));
    }
    let is_typed = match &schema["type"] {
        Value::Null => true,
        Value::Array(names) => names.iter().any(|name| has_type(value, name)),
        name => has_type(value, name),
    };
    let is_listed = list("enum").is_none_or(|values| values.contains(value));
    if !is_typed || !is_listed || schema.get("const").is_some_and(|only| only != value) {
        return Err(format!("{place} cannot be {value}"));
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        check(&schema["items"], item, &format!("{place}[{index}]"))?;
    }
    for name in list("required")
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
    {
        if value.is_object() && value.get(name).is_none() {
            return Err(format!("{place}.{name} is missing"));
        }
    }
    for (name, member) in value.as_object().into_iter().flatten() {
        let others = schema
            .get("additionalProperties")
            .filter(|others| **others != false);
        match schema["properties"].get(name).or(others) {
            Some(schema) => check(schema, member, &format!("{place}.{name}"))?,
            None if schema["properties"].is_null() => {}
            None => return Err(format!("{place}.{name} is not documented")),
        }
    }
    Ok(())
}

#[tokio::test]
async fn an_answer_that_differs_from_the_document_is_found() {
    let setup = Setup::new().await;
    let target = Uri::from_static("/api/v2/sessions");
    post(setup.http(), target.path(), "{}").await;
    let mut reply = get(setup.http(), target.path()).await;
    let real = reply.json();
    for (pointer, wrong, difference) in [
        ("/count", json!("1"), "body.count cannot be \"1\""),
        (
            "/sessions/0/tags",
            json!([null]),
            "body.sessions[0].tags[0] cannot be null",
        ),
        ("/sessions/0", json!({}), "is missing"),
        (
            "",
            json!({"count": 0, "limit": 1, "nextCursor": null, "offset": 0, "total": 0, "sessions": [], "more": 1}),
            "body.more is not documented",
        ),
    ] {
        let mut changed = real.clone();
        *changed.pointer_mut(pointer).expect("it is there") = wrong;
        reply.body = changed.to_string().into();
        let found = check_answer(&Method::GET, &target, &reply).unwrap_err();
        assert!(found.ends_with(difference), "{found}");
    }
    reply.status = StatusCode::CREATED;
    let found = check_answer(&Method::GET, &target, &reply).unwrap_err();
    assert_eq!(found, "the status is not listed");
}
