//! Secrets handed in by the admin floor, by name.

use std::collections::HashMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use zeroize::Zeroizing;

/// Names and values. The service keeps them for as long as a configuration needs them.
#[derive(Clone, Default)]
pub struct Secrets(HashMap<String, Zeroizing<Vec<u8>>>);

impl Secrets {
    /// None.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds or replaces one.
    pub fn insert(&mut self, name: impl Into<String>, value: Vec<u8>) {
        self.0.insert(name.into(), Zeroizing::new(value));
    }

    /// Whether there is one of this name.
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let secrets = self.0.iter();
        secrets.map(|(name, value)| (name.as_str(), value.as_slice()))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&[u8]> {
        self.0.get(name).map(|value| value.as_slice())
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Why a device has got no new key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum NotRenewed {
    /// Nobody can yet, or it is not known which one is kept: to be asked again.
    Later,
    /// It keeps the old one, and why.
    Refused(String),
}

type Renewed = Pin<Box<dyn Future<Output = Result<(), NotRenewed>> + Send>>;

/// Gives devices new keys for a cryptographic erase: the admin floor keeps them.
#[derive(Clone)]
pub struct Renewal(Arc<dyn Fn(String) -> Renewed + Send + Sync>);

impl Renewal {
    /// By a function of the caller's. It is given the name of a secret, puts a new key in its place, durably, and hands the new
    /// secrets to the service, as with any change of the configuration; then it ends well.
    pub fn new(renew: impl Fn(String) -> Renewed + Send + Sync + 'static) -> Self {
        Self(Arc::new(renew))
    }

    pub(crate) async fn renew(&self, name: String) -> Result<(), NotRenewed> {
        (self.0)(name).await
    }
}

impl Default for Renewal {
    /// There is nobody.
    fn default() -> Self {
        Self::new(|_| {
            let reason = "no key store is available".to_owned();
            Box::pin(std::future::ready(Err(NotRenewed::Refused(reason))))
        })
    }
}

impl fmt::Debug for Renewal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Renewal")
    }
}
