//! Derives the tree of keys of a type from its `Deserialize` implementation.
//!
//! A [`Probe`] pretends to hold one value at a given path, and records what serde asks for there.
//! Unlike a JSON schema, this gives the keys in the order of their declaration.

use std::any::type_name;
use std::iter::once;

use san_config::Device;
use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;

/// What is allowed at one place of the document.
#[derive(Debug, PartialEq)]
pub(super) enum Shape {
    /// A value, checked by its type.
    Value,
    /// A table with these keys.
    Table(Vec<(&'static str, Self)>),
    /// A list of elements of one shape.
    List(Box<Self>),
    /// A device: its keys depend on its kind.
    Device,
}

impl Shape {
    /// The shape of `T`, which must not be a recursive type.
    pub(super) fn of<T: DeserializeOwned>() -> Self {
        Self::at::<T>(&[])
    }

    fn at<T: DeserializeOwned>(path: &[&'static str]) -> Self {
        let mut found = Self::Value;
        // The probe always fails; its result is in `found`.
        let _ = T::deserialize(Probe {
            path,
            found: &mut found,
        });
        let below = |step| Self::at::<T>(&[path, &[step]].concat());
        match found {
            Self::Table(keys) => {
                Self::Table(keys.into_iter().map(|(key, _)| (key, below(key))).collect())
            }
            Self::List(_) => Self::List(Box::new(below(ELEMENT))),
            other => other,
        }
    }
}

/// The step of a path that enters a list.
const ELEMENT: &str = "[]";

/// Follows `path`, and stores the outermost level of the shape at its end in `found`.
struct Probe<'a> {
    path: &'a [&'static str],
    found: &'a mut Shape,
}

impl Probe<'_> {
    fn finish<T>(self, shape: Shape) -> Result<T, Error> {
        *self.found = shape;
        Err(Error::custom("probe"))
    }
}

impl IntoDeserializer<'_, Error> for Probe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        match type_name::<V::Value>() == type_name::<Device>() {
            true => self.finish(Shape::Device),
            false => self.finish(Shape::Value),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.path {
            [] => self.finish(Shape::List(Box::new(Shape::Value))),
            [_, path @ ..] => visitor.visit_seq(SeqDeserializer::new(once(Self { path, ..self }))),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.path {
            [] => self.finish(Shape::Table(
                fields.iter().map(|key| (*key, Shape::Value)).collect(),
            )),
            [key, path @ ..] => {
                visitor.visit_map(MapDeserializer::new(once((*key, Self { path, ..self }))))
            }
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf
        unit unit_struct newtype_struct tuple tuple_struct map enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::Document;

    fn keys(shape: &Shape) -> Vec<&str> {
        match shape {
            Shape::Table(keys) => keys.iter().map(|(key, _)| *key).collect(),
            other => panic!("not a table: {other:?}"),
        }
    }

    #[test]
    fn structs_give_their_keys_in_order() {
        let lun = Shape::of::<san_config::Lun>();
        assert_eq!(keys(&lun), ["number", "device", "read_only"]);
        assert_eq!(
            keys(&Shape::of::<Document>()),
            [
                "version",
                "service",
                "iscsi",
                "initiator",
                "branch",
                "outgoing",
                "alert",
                "repository",
                "schedule",
                "sealed_secrets"
            ]
        );
        assert_eq!(Shape::of::<String>(), Shape::Value);
    }

    #[test]
    fn options_lists_and_devices_are_found_at_any_depth() {
        let at = Shape::at::<Document>;
        let mapping = at(&[
            "iscsi", "target", ELEMENT, "access", ELEMENT, "luns", ELEMENT,
        ]);
        assert_eq!(mapping, Shape::of::<san_config::LunMapping>());
        assert!(!keys(&mapping).is_empty());
        let account = at(&["branch", "content", ELEMENT, "account", ELEMENT]);
        assert_eq!(keys(&account), ["user", "secret"]);
        assert_eq!(
            at(&["iscsi", "device"]),
            Shape::List(Box::new(Shape::Device))
        );
    }
}
