//! Compares two JSON schemas of an OpenAPI document.

use std::collections::BTreeSet;

use serde_json::Value;

use super::openapi::{Comparison, elements, members, resolve};

/// On which side of an exchange a value is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    /// Clients make it, so the newer schema must accept all that the older one did.
    Request,
    /// The server makes it, so the newer schema must promise all that the older one did.
    Answer,
}

impl Comparison<'_> {
    /// Adds the differences of two schemas.
    pub(super) fn compare_schemas(&mut self, side: Side, place: &str, old: &Value, new: &Value) {
        let Some((place, old, new)) = self.resolve_pair(side, place, old, new) else {
            return;
        };
        let [old, new] = [merged(self.old, old), merged(self.new, new)];
        let [old, new] = [&old, &new].map(alternatives);
        if let ([old], [new]) = (old.as_slice(), new.as_slice()) {
            return self.compare_one(side, &place, old, new);
        }
        for (index, wanted) in old.iter().enumerate() {
            let place = format!("{place} alternative {}", index + 1);
            let attempts = new.iter().map(|found| {
                let mut attempt = Self {
                    found: Vec::new(),
                    ..self.clone()
                };
                attempt.compare_one(side, &place, wanted, found);
                attempt
            });
            // The closest one. If it is the same, there is nothing to report.
            let closest = attempts.min_by_key(|attempt| attempt.found.len());
            let closest = closest.expect("a schema has an alternative");
            self.compared = closest.compared;
            self.found.extend(closest.found);
        }
    }

    fn compare_one(&mut self, side: Side, place: &str, old: &Value, new: &Value) {
        self.compare_types(side, place, old, new);
        self.compare_values(side, place, old, new);
        self.compare_bounds(side, place, old, new);
        self.compare_required(side, place, old, new);
        for (name, property) in members(&old["properties"]) {
            let place = format!("{place}.{name}");
            match &new["properties"][name] {
                Value::Null => self.add(&place, "is gone"),
                found => self.compare_schemas(side, &place, property, found),
            }
        }
        for (word, suffix) in [("items", "[]"), ("additionalProperties", ".*")] {
            if old[word].is_object() && new[word].is_object() {
                let place = format!("{place}{suffix}");
                self.compare_schemas(side, &place, &old[word], &new[word]);
            }
        }
        let is_open = |schema: &Value| schema["additionalProperties"] != false;
        // A strict client refuses a later member of an answer that is closed.
        if is_open(old) && !is_open(new) {
            self.add(place, "does not accept other members any more");
        }
    }

    fn compare_required(&mut self, side: Side, place: &str, old: &Value, new: &Value) {
        let required = |schema: &Value| -> BTreeSet<String> {
            let names = elements(&schema["required"]).filter_map(Value::as_str);
            names.map(str::to_owned).collect()
        };
        let (was, is) = (required(old), required(new));
        let (names, change) = match side {
            Side::Request => (is.difference(&was), "is required now"),
            Side::Answer => (was.difference(&is), "may be missing now"),
        };
        // One that is gone is reported as such.
        for name in names.filter(|name| !new["properties"][name.as_str()].is_null()) {
            self.add(&format!("{place}.{name}"), change);
        }
    }

    fn compare_types(&mut self, side: Side, place: &str, old: &Value, new: &Value) {
        let (was, is) = (types_of(old), types_of(new));
        let (sent, accepted) = match side {
            Side::Request => (&was, &is),
            Side::Answer => (&is, &was),
        };
        let fits = match (sent, accepted) {
            (_, None) => true,
            (None, Some(_)) => false,
            (Some(sent), Some(accepted)) => sent.iter().all(|name| {
                accepted.contains(name) || *name == "integer" && accepted.contains("number")
            }),
        };
        if !fits {
            let names = |types: Option<BTreeSet<&str>>| match types {
                Some(types) => types.into_iter().collect::<Vec<_>>().join(" or "),
                None => "any type".to_owned(),
            };
            self.add(place, format!("is {}, was {}", names(is), names(was)));
        }
    }

    /// Values are only added: clients may send a removed one, or wait for it.
    fn compare_values(&mut self, side: Side, place: &str, old: &Value, new: &Value) {
        match (values_of(old), values_of(new)) {
            (None, Some(is)) if side == Side::Request => {
                let is: Vec<_> = is.into_iter().map(Value::to_string).collect();
                self.add(place, format!("accepts only {} now", is.join(", ")));
            }
            (None, _) | (_, None) => {}
            (Some(was), Some(is)) => {
                for value in was.into_iter().filter(|value| !is.contains(value)) {
                    self.add(place, format!("{value} is gone"));
                }
            }
        }
    }

    fn compare_bounds(&mut self, side: Side, place: &str, old: &Value, new: &Value) {
        let change = |word: &str| format!("{word} is {}, was {}", new[word], old[word]);
        for word in ["format", "pattern"] {
            // A request must not meet a new rule, an answer must keep the old one.
            let rule = if side == Side::Request {
                &new[word]
            } else {
                &old[word]
            };
            if !rule.is_null() && new[word] != old[word] {
                self.add(place, change(word));
            }
        }
        if side == Side::Answer {
            return;
        }
        if !old["default"].is_null() && new["default"] != old["default"] {
            self.add(place, change("default"));
        }
        let least = ["minimum", "minLength", "minItems"].map(|word| (word, 1.0));
        let most = ["maximum", "maxLength", "maxItems"].map(|word| (word, -1.0));
        for (word, sign) in least.into_iter().chain(most) {
            let bound = |schema: &Value| schema[word].as_f64().map(|bound| bound * sign);
            let was = bound(old).unwrap_or(f64::NEG_INFINITY);
            if bound(new).is_some_and(|is| is > was) {
                self.add(place, change(word));
            }
        }
    }
}

impl Side {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Answer => "answer",
        }
    }
}

/// The schema with everything from its `allOf`.
fn merged(document: &Value, schema: &Value) -> Value {
    let mut all = schema.clone();
    for part in elements(&schema["allOf"]) {
        let part = merged(document, resolve(document, part).0);
        for (name, value) in members(&part) {
            match (&mut all[name], value) {
                (Value::Object(known), Value::Object(more)) => known.extend(more.clone()),
                (Value::Array(known), Value::Array(more)) => known.extend(more.clone()),
                (known, value) => *known = value.clone(),
            }
        }
    }
    all
}

fn alternatives(schema: &Value) -> Vec<&Value> {
    let lists = ["oneOf", "anyOf"].map(|word| &schema[word]);
    let all: Vec<_> = lists.into_iter().flat_map(elements).collect();
    if all.is_empty() { vec![schema] } else { all }
}

/// The only values of a schema, if it names them.
fn values_of(schema: &Value) -> Option<Vec<&Value>> {
    match &schema["const"] {
        Value::Null => Some(schema["enum"].as_array()?.iter().collect()),
        value => Some(vec![value]),
    }
}

/// The types of a schema. Nothing stands for all types.
fn types_of(schema: &Value) -> Option<BTreeSet<&str>> {
    let type_of = |value: &Value| match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    match &schema["type"] {
        Value::String(name) => Some(BTreeSet::from([name.as_str()])),
        Value::Array(names) => Some(names.iter().filter_map(Value::as_str).collect()),
        _ => Some(values_of(schema)?.into_iter().map(type_of).collect()),
    }
}
