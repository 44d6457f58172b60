//! The parsers of this crate for `#[serde(deserialize_with)]`, so that documents and API requests accept the same
//! values as the command line. `PORT` is the port of an address that names none.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use serde::de::{Deserialize, Deserializer, Error, Unexpected, Visitor};

use crate::address;

/// Defines a function for a field of type `$field`, which holds its values in `$holder`.
macro_rules! field {
    ($(#[$doc:meta])* $name:ident $(<$port:ident>)?: $holder:ty => $field:ty, $unwrap:expr) => {
        $(#[$doc])*
        ///
        /// # Errors
        /// The value has another type or does not parse.
        pub fn $name<'de, $(const $port: u16,)? D: Deserializer<'de>>(from: D) -> Result<$field, D::Error> {
            <$holder>::deserialize(from).map($unwrap)
        }
    };
}

field!(
    /// A size: a number of bytes, or a text such as `"128M"`.
    size: Size => u64, |one| one.0
);
field!(
    /// An optional [`size`].
    optional_size: Option<Size> => Option<u64>, |one| one.map(|one| one.0)
);
field!(
    /// An IP address.
    ip: Ip => IpAddr, |one| one.0
);
field!(
    /// An optional network.
    optional_network: Option<Network> => Option<IpNet>, |one| one.map(|one| one.0)
);
field!(
    /// A list of networks.
    networks: Vec<Network> => Vec<IpNet>, |all| all.into_iter().map(|one| one.0).collect()
);
field!(
    /// An address with an optional port.
    socket<PORT>: Socket<PORT> => SocketAddr, |one| one.0
);
field!(
    /// An optional [`socket`].
    optional_socket<PORT>: Option<Socket<PORT>> => Option<SocketAddr>, |one| one.map(|one| one.0)
);
field!(
    /// A list of [`socket`]s.
    sockets<PORT>: Vec<Socket<PORT>> => Vec<SocketAddr>, |all| all.into_iter().map(|one| one.0).collect()
);

/// The memory size of a VM: a number of MiB, or a text such as `"4G"`.
///
/// # Errors
/// The value has another type or does not parse.
pub fn mebibytes<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
    let count =
        from.deserialize_any(Quantity(|text| crate::size::mebibytes(text).map(u64::from)))?;
    u32::try_from(count).map_err(|_| Error::custom("the size is too large"))
}

struct Size(u64);
struct Ip(IpAddr);
struct Network(IpNet);
struct Socket<const PORT: u16>(SocketAddr);

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Quantity(crate::size::parse)).map(Self)
    }
}

impl<'de> Deserialize<'de> for Ip {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_str(Text(address::ip)).map(Self)
    }
}

impl<'de> Deserialize<'de> for Network {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_str(Text(address::network)).map(Self)
    }
}

impl<'de, const PORT: u16> Deserialize<'de> for Socket<PORT> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_str(Text(|text| address::any_socket(text, PORT)))
            .map(Self)
    }
}

/// Parses inside the visitor, where the deserializer attaches the value's position to an error.
struct Text<T>(fn(&str) -> Result<T, String>);

impl<T> Visitor<'_> for Text<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an address in quotes")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        (self.0)(text).map_err(E::custom)
    }
}

/// Accepts a number as it is, and parses a text.
struct Quantity(fn(&str) -> Result<u64, String>);

impl Visitor<'_> for Quantity {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a whole number or a size such as \"10G\"")
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<u64, E> {
        Ok(number)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<u64, E> {
        u64::try_from(number).map_err(|_| E::invalid_value(Unexpected::Signed(number), &self))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
        let number = (self.0)(text).map_err(E::custom)?;
        // The value must be writable as a TOML integer.
        i64::try_from(number).map_err(|_| E::custom("the size is too large"))?;
        Ok(number)
    }
}
