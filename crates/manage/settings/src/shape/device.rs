//! The keys of each kind of device, derived from the JSON schema of [`Device`].
//!
//! A device flattens its backing, so serde reports neither its keys nor the line of a wrong value.

use std::borrow::Cow;
use std::sync::LazyLock;

use san_config::Device;
use serde::Deserialize;
use serde::de::Error as _;
use serde_json::Value;
use toml::Spanned;
use toml::de::{DeTable, DeValue, Error, ValueDeserializer};

/// The key that selects the kind.
const TAG: &str = "kind";

/// All kinds of device, in the order of their declaration.
pub(super) static KINDS: LazyLock<Vec<Kind>> = LazyLock::new(|| {
    let device = schemars::schema_for!(Device).to_value();
    let backings = device["oneOf"].as_array().into_iter().flatten();
    backings
        .map(|backing| Kind::new(&device, backing))
        .collect()
});

/// A key of a device.
pub(super) struct Key {
    pub(super) name: String,
    pub(super) required: bool,
    schema: Value,
}

/// A kind of device with all of its keys.
pub(super) struct Kind {
    pub(super) name: String,
    pub(super) keys: Vec<Key>,
    /// The smallest device of this kind that deserializes.
    sample: DeTable<'static>,
}

impl Kind {
    fn new(device: &Value, backing: &Value) -> Self {
        let name = backing["properties"][TAG]["const"].as_str();
        let name = name.unwrap_or_default().to_owned();
        let mut keys: Vec<Key> = keys_of(device).chain(keys_of(backing)).collect();
        let required = keys.iter().filter(|key| key.required);
        let entry = |key: &Key| {
            (
                unplaced(Cow::Owned(key.name.clone())),
                placeholder(&key.schema),
            )
        };
        let sample: DeTable<'static> = required.map(entry).collect();
        // A schema sorts its keys by name. Messages list them as declared, which is how `Debug` prints
        // them: the name and the kind, the common keys, then those of the backing.
        let printed = format!(
            "{:?}",
            deserialize::<Device>(DeValue::Table(sample.clone()))
        );
        keys.sort_by_key(|key| {
            let field = if key.name == TAG {
                "backing"
            } else {
                &key.name
            };
            let of_backing = key.name != TAG && device["properties"].get(&key.name).is_none();
            (of_backing, printed.find(&format!(" {field}: ")))
        });
        Self { name, keys, sample }
    }

    /// Checks the type of one value, by deserializing a device in which only this value can be wrong.
    pub(super) fn check(&self, key: &Key, value: &Spanned<DeValue<'_>>) -> Result<(), Error> {
        if key.schema["format"] == "uint64" && value.get_ref().is_integer() {
            // A size has to fit TOML's signed numbers, or it could be read and not be written.
            let size = deserialize::<u64>(value.get_ref().clone())?;
            i64::try_from(size)
                .map_err(|_| Error::custom("a size must be less than 2^63 bytes"))?;
        }
        let mut device: DeTable<'_> = self.sample.clone();
        device.insert(unplaced(Cow::Borrowed(&key.name)), value.clone());
        deserialize::<Device>(DeValue::Table(device)).map(drop)
    }
}

fn keys_of(schema: &Value) -> impl Iterator<Item = Key> {
    let required = schema["required"].as_array();
    let properties = schema["properties"].as_object().into_iter().flatten();
    properties.map(move |(name, schema)| Key {
        name: name.clone(),
        required: required.is_some_and(|required| required.iter().any(|each| each == name)),
        schema: schema.clone(),
    })
}

/// Any value of the type that `schema` describes.
fn placeholder(schema: &Value) -> Spanned<DeValue<'static>> {
    let literal = match schema["type"].as_str() {
        Some("integer") => DeValue::parse("0").ok(),
        Some("boolean") => DeValue::parse("false").ok(),
        Some("array") => DeValue::parse("[]").ok(),
        _ => None,
    };
    let text = schema["const"].as_str().unwrap_or_default();
    literal.unwrap_or_else(|| unplaced(DeValue::String(Cow::Owned(text.to_owned()))))
}

fn deserialize<'i, T: Deserialize<'i>>(value: DeValue<'i>) -> Result<T, Error> {
    T::deserialize(ValueDeserializer::from(unplaced(value)))
}

/// A value that has no place in the text of the document.
fn unplaced<T>(value: T) -> Spanned<T> {
    Spanned::new(0..0, value)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each kind, a device with keys that are not at their defaults.
    fn devices() -> Vec<toml::Table> {
        let common = "name = 'd'\ncache = 'none'\ncache_limit = 1\nremovable = false\nasynchronous = true\n\
                      queue_depth = 1\nphysical_blocks = false\nencryption = 'k'\n\
                      reservations_by = 'initiator'\nspc3 = true\nspace_threshold = 1";
        let backings = [
            "kind = 'image'\npath = '/x'\nsize = 1",
            "kind = 'block'\npath = '/x'\nblock_size = 512",
            "kind = 'ram'\nsize = 1",
            "kind = 'iso'\npath = '/x'",
            "kind = 'rbd'\npool = 'p'\nimage = 'i'\nsize = 1",
        ];
        let written = |backing| {
            let device: Device = toml::from_str(&format!("{common}\n{backing}")).unwrap();
            toml::Table::try_from(device).unwrap()
        };
        backings.into_iter().map(written).collect()
    }

    fn kind_of(device: &toml::Table) -> &'static Kind {
        let name = device[TAG].as_str().unwrap();
        KINDS.iter().find(|kind| kind.name == name).unwrap()
    }

    #[test]
    fn the_keys_are_those_that_a_device_writes_or_defaults() {
        assert_eq!(devices().len(), KINDS.len());
        for device in devices() {
            let kind = kind_of(&device);
            for name in device.keys() {
                assert!(kind.keys.iter().any(|key| key.name == *name), "{name}");
            }
            for key in kind
                .keys
                .iter()
                .filter(|key| !device.contains_key(&key.name))
            {
                assert!(!key.required, "{}.{}", kind.name, key.name);
            }
        }
    }

    #[test]
    fn required_keys_are_those_that_serde_requires() {
        for device in devices() {
            let kind = kind_of(&device);
            for key in &kind.keys {
                let mut without = device.clone();
                without.remove(&key.name);
                let refused = without.try_into::<Device>().is_err();
                assert_eq!(refused, key.required, "{}.{}", kind.name, key.name);
            }
        }
    }

    /// Fails for a kind with a required key for which `placeholder` has no value.
    #[test]
    fn the_sample_of_each_kind_deserializes() {
        for kind in KINDS.iter() {
            let device: Device = deserialize(DeValue::Table(kind.sample.clone())).unwrap();
            assert_eq!(device.backing.kind(), kind.name);
        }
    }

    #[test]
    fn keys_are_listed_in_the_order_of_their_declaration() {
        let image = &devices()[0];
        let names = kind_of(image).keys.iter().map(|key| key.name.as_str());
        let expected = "name kind cache cache_limit removable asynchronous queue_depth physical_blocks \
                        encryption reservations_by spc3 space_threshold path size provisioning block_size read_only";
        let expected: Vec<_> = expected.split(' ').collect();
        let listed: Vec<_> = names.filter(|name| expected.contains(name)).collect();
        assert_eq!(listed, expected);
    }
}
