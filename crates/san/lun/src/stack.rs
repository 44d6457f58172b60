//! The layer stack: decorators such as encryption over a back end.

use std::fmt;
use std::sync::Arc;

use disk::{Disk, Encrypted, FileId, Key};

/// Builds a decorator. The decorator must not change the geometry of the disk below it.
///
/// A stack is rebuilt whenever one of its layers changes, so state that must survive belongs to the
/// layer and not to the decorator.
pub trait Layer: Send + Sync + fmt::Debug {
    /// Identifies the layer; a stack has at most one layer of each name.
    fn name(&self) -> &'static str;

    /// Puts the decorator over `below`. Does no I/O.
    fn wrap(&self, below: Arc<dyn Disk>) -> Arc<dyn Disk>;
}

const ENCRYPTION: &str = "encryption";

/// The layer that encrypts data with a key.
#[derive(Debug)]
pub struct Encryption(pub Key);

impl Layer for Encryption {
    fn name(&self) -> &'static str {
        ENCRYPTION
    }

    fn wrap(&self, below: Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(Encrypted::new(below, &self.0))
    }
}

/// A back end and its layers, lowest first. I/O goes straight to [`Stack::top`]: a stack without
/// layers adds no call.
#[derive(Clone, Debug)]
pub struct Stack {
    top: Arc<dyn Disk>,
    back_end: Arc<dyn Disk>,
    layers: Vec<Arc<dyn Layer>>,
}

impl Stack {
    /// A stack without layers.
    pub fn new(back_end: Arc<dyn Disk>) -> Self {
        Self::build(back_end, Vec::new())
    }

    /// Adds a layer on top, or replaces the layer of the same name in its position.
    #[must_use]
    pub fn with(mut self, layer: Arc<dyn Layer>) -> Self {
        match self
            .layers
            .iter_mut()
            .find(|old| old.name() == layer.name())
        {
            Some(old) => *old = layer,
            None => self.layers.push(layer),
        }
        Self::build(self.back_end, self.layers)
    }

    /// Removes the named layer, if the stack has it. Encryption stays: the stored data depends on it.
    #[must_use]
    pub fn without(mut self, name: &str) -> Self {
        self.layers
            .retain(|layer| layer.name() != name || name == ENCRYPTION);
        Self::build(self.back_end, self.layers)
    }

    /// The disk that takes I/O.
    #[inline]
    pub fn top(&self) -> &Arc<dyn Disk> {
        &self.top
    }

    /// The disk below all layers.
    pub(crate) fn back_end(&self) -> &Arc<dyn Disk> {
        &self.back_end
    }

    /// The image or ISO file at the bottom.
    pub(crate) fn file(&self) -> Option<FileId> {
        self.back_end.maintenance()?.file()
    }

    fn build(back_end: Arc<dyn Disk>, layers: Vec<Arc<dyn Layer>>) -> Self {
        let top = layers
            .iter()
            .fold(Arc::clone(&back_end), |below, layer| layer.wrap(below));
        Self {
            top,
            back_end,
            layers,
        }
    }
}
