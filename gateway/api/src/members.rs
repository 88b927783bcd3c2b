//! A short form for objects that have only optional members.

/// Declares structs whose members are all optional: each field is an `Option` that is left out when it is `None`, and
/// never `null`. A struct that ends with `..other` keeps unknown members in that field.
macro_rules! optional_members {
    ($(
        $(#[$meta:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$field_meta:meta])* $field:ident: $type:ty,)*
            $(..$other:ident)?
        }
    )*) => {$(
        #[derive(Clone, Default, serde::Serialize, serde::Deserialize, utoipa::ToSchema)]
        #[serde(rename_all = "camelCase")]
        $(#[$meta])*
        $visibility struct $name {
            $(
                $(#[$field_meta])*
                #[serde(skip_serializing_if = "Option::is_none")]
                #[schema(nullable = false)]
                $visibility $field: Option<$type>,
            )*
            $(
                /// All other members.
                #[serde(flatten)]
                $visibility $other: std::collections::BTreeMap<String, serde_json::Value>,
            )?
        }
    )*};
}

pub(crate) use optional_members;
