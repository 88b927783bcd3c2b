//! Compares two OpenAPI documents, and finds what worked with the older one and does not with the newer one.
//!
//! Requests that were valid must stay valid. Parts of an answer must stay, with the same meaning. Both may get more.
//! The names of operations and components must stay, too, because generated clients have functions and types with these
//! names. Descriptions may change.

use std::collections::BTreeSet;

use serde_json::Value;

use super::report::Difference;
use super::schema::Side;

/// The members of a path that are operations.
const METHODS: [&str; 8] = [
    "delete", "get", "head", "options", "patch", "post", "put", "trace",
];

/// What the newer document has not as the older one did.
pub(super) fn differences(old: &Value, new: &Value) -> Vec<Difference> {
    let mut comparison = Comparison {
        old,
        new,
        compared: BTreeSet::new(),
        found: Vec::new(),
    };
    comparison.components();
    for (path, item) in members(&old["paths"]) {
        for (method, operation) in members(item).filter(|it| METHODS.contains(&it.0.as_str())) {
            let place = format!("{} {path}", method.to_uppercase());
            comparison.operation(&place, operation, &new["paths"][path][method]);
        }
    }
    comparison.found
}

/// All operations, as `GET /api/v2/sessions/{id}`.
pub(super) fn operations(document: &Value) -> Vec<String> {
    let paths = members(&document["paths"]);
    let all = paths.flat_map(|(path, item)| {
        let methods = members(item).filter(|it| METHODS.contains(&it.0.as_str()));
        methods.map(move |(method, _)| format!("{} {path}", method.to_uppercase()))
    });
    all.collect()
}

/// Whether a request line, as `GET /api/v2/sessions/7?format=psp`, is one of an operation.
pub(super) fn is_request_of(line: &str, operation: &str) -> bool {
    let mut parts = line.split('?').next().unwrap_or(line).split('/');
    let fits = |expected: &str| {
        let is_variable = expected.starts_with('{');
        parts
            .next()
            .is_some_and(|part| part == expected || is_variable)
    };
    operation.split('/').all(fits) && parts.next().is_none()
}

/// The members of an object. Other values have none.
pub(super) fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// The elements of a list. Other values have none.
pub(super) fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Follows references. Returns the name of the first component, as `schemas/Session`, too.
pub(super) fn resolve<'a>(document: &'a Value, value: &'a Value) -> (&'a Value, Option<&'a str>) {
    let Some(reference) = value["$ref"].as_str() else {
        return (value, None);
    };
    let pointer = reference
        .strip_prefix('#')
        .expect("a reference within the document");
    let target = document.pointer(pointer).expect("a reference to something");
    let name = reference.strip_prefix("#/components/").unwrap_or(reference);
    (resolve(document, target).0, Some(name))
}

/// Two documents, and the differences found so far.
#[derive(Clone)]
pub(super) struct Comparison<'a> {
    pub(super) old: &'a Value,
    pub(super) new: &'a Value,
    /// Pairs of components that need no second look, by side: each of their differences is reported once.
    pub(super) compared: BTreeSet<(Side, String, String)>,
    pub(super) found: Vec<Difference>,
}

impl<'a> Comparison<'a> {
    pub(super) fn add(&mut self, place: &str, change: impl Into<String>) {
        self.found.push(Difference::new(place, change));
    }

    /// Resolves two values. Returns nothing if these two were compared before. The place becomes the name of the older
    /// component, if it is one.
    pub(super) fn resolve_pair<'v>(
        &mut self,
        side: Side,
        place: &str,
        old: &'v Value,
        new: &'v Value,
    ) -> Option<(String, &'v Value, &'v Value)>
    where
        'a: 'v,
    {
        let (old, old_name) = resolve(self.old, old);
        let (new, new_name) = resolve(self.new, new);
        let Some(old_name) = old_name else {
            return Some((place.to_owned(), old, new));
        };
        let new_name = new_name.unwrap_or(place);
        let is_first = self
            .compared
            .insert((side, old_name.to_owned(), new_name.to_owned()));
        is_first.then(|| (format!("{old_name} ({})", side.name()), old, new))
    }

    fn components(&mut self) {
        for (kind, components) in members(&self.old["components"]) {
            for (name, _) in members(components) {
                if self.new["components"][kind][name].is_null() {
                    self.add(&format!("{kind}/{name}"), "is gone");
                }
            }
        }
    }

    fn operation(&mut self, place: &str, old: &Value, new: &Value) {
        if new.is_null() {
            return self.add(place, "is gone");
        }
        let (is, was) = (&new["operationId"], &old["operationId"]);
        if is != was {
            self.add(place, format!("operationId is {is}, was {was}"));
        }
        self.security(place, old, new);
        self.parameters(place, &old["parameters"], &new["parameters"]);
        self.request_body(place, &old["requestBody"], &new["requestBody"]);
        for (status, answer) in members(&old["responses"]) {
            let place = format!("{place} {status}");
            match &new["responses"][status] {
                Value::Null => self.add(&place, "is gone"),
                found => self.answer(&place, answer, found),
            }
        }
    }

    /// Each kind of credential is accepted, and where none was needed, none is.
    fn security(&mut self, place: &str, old: &Value, new: &Value) {
        let schemes = |document: &Value, operation: &Value| {
            let own = operation["security"].as_array();
            let all = own.or_else(|| document["security"].as_array());
            all.cloned().unwrap_or_default()
        };
        let (old, new) = (schemes(self.old, old), schemes(self.new, new));
        if old.is_empty() && !new.is_empty() {
            self.add(place, "needs a credential now");
        }
        for scheme in old
            .iter()
            .filter(|scheme| !new.is_empty() && !new.contains(scheme))
        {
            self.add(
                place,
                format!("does not accept the credential {scheme} any more"),
            );
        }
    }

    fn parameters(&mut self, place: &str, old: &Value, new: &Value) {
        let required = |document: &Value, parameters: &Value| -> BTreeSet<String> {
            let all = elements(parameters).map(|it| resolve(document, it).0);
            all.filter(|it| it["required"] == true)
                .map(name_of)
                .collect()
        };
        for name in required(self.new, new).difference(&required(self.old, old)) {
            self.add(place, format!("{name} is required now"));
        }
        for parameter in elements(old) {
            let name = name_of(resolve(self.old, parameter).0);
            let mut all = elements(new);
            let Some(found) = all.find(|it| name_of(resolve(self.new, it).0) == name) else {
                self.add(place, format!("{name} is gone"));
                continue;
            };
            let place = format!("{place} {name}");
            if let Some((place, old, new)) =
                self.resolve_pair(Side::Request, &place, parameter, found)
            {
                self.compare_schemas(Side::Request, &place, &old["schema"], &new["schema"]);
            }
        }
    }

    fn request_body(&mut self, place: &str, old: &Value, new: &Value) {
        let place = format!("{place} body");
        let (old, new) = (resolve(self.old, old).0, resolve(self.new, new).0);
        if new["required"] == true && old["required"] != true {
            self.add(&place, "is required now");
        }
        self.content(Side::Request, &place, &old["content"], &new["content"]);
    }

    fn answer(&mut self, place: &str, old: &Value, new: &Value) {
        let Some((place, old, new)) = self.resolve_pair(Side::Answer, place, old, new) else {
            return;
        };
        for (name, header) in members(&old["headers"]) {
            let place = format!("{place} header {name}");
            let mut all = members(&new["headers"]);
            let Some((_, found)) = all.find(|it| it.0.eq_ignore_ascii_case(name)) else {
                self.add(&place, "is gone");
                continue;
            };
            if let Some((place, old, new)) = self.resolve_pair(Side::Answer, &place, header, found)
            {
                self.compare_schemas(Side::Answer, &place, &old["schema"], &new["schema"]);
            }
        }
        self.content(Side::Answer, &place, &old["content"], &new["content"]);
    }

    fn content(&mut self, side: Side, place: &str, old: &Value, new: &Value) {
        for (media_type, content) in members(old) {
            match &new[media_type] {
                Value::Null => self.add(place, format!("{media_type} is gone")),
                found => self.compare_schemas(side, place, &content["schema"], &found["schema"]),
            }
        }
    }
}

/// What a parameter is known by. Names of headers have no case.
fn name_of(parameter: &Value) -> String {
    let name = parameter["name"].as_str().unwrap_or_default();
    match parameter["in"].as_str().unwrap_or_default() {
        "header" => format!("header parameter {}", name.to_lowercase()),
        place => format!("{place} parameter {name}"),
    }
}

mod tests;
