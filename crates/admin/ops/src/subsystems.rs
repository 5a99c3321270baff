//! State of the subsystems that are built on this crate, such as backups and certificates.
//!
//! Each subsystem lives in a crate that depends on this one, so [`Services`] cannot have a field of the subsystem's
//! type. Instead, the code that assembles the server registers each subsystem's state at startup, and operations look
//! it up by type.

use std::{
    any::{Any, TypeId, type_name},
    collections::HashMap,
    sync::Arc,
};

use crate::Services;

/// State that another crate keeps in [`Services`].
pub trait Subsystem: Send + Sync + 'static {}

/// One value for each [`Subsystem`] type. Clones share the values.
#[derive(Clone, Default)]
pub struct Subsystems(HashMap<TypeId, Arc<dyn Any + Send + Sync>>);

impl Subsystems {
    /// Registers `state`, replacing any previous value of its type.
    pub fn insert<T: Subsystem + ?Sized>(&mut self, state: Arc<T>) {
        // The inner `Arc` is sized even if `T` is a trait object, which downcasting requires.
        self.0.insert(TypeId::of::<T>(), Arc::new(state));
    }

    /// Chainable form of [`Self::insert`].
    #[must_use]
    pub fn with<T: Subsystem + ?Sized>(mut self, state: Arc<T>) -> Self {
        self.insert(state);
        self
    }
}

impl Services {
    /// Returns the state of a subsystem.
    ///
    /// # Panics
    /// Panics if `T` was not registered at startup.
    #[must_use]
    pub fn subsystem<T: Subsystem + ?Sized>(&self) -> &T {
        let entry = self.subsystems.0.get(&TypeId::of::<T>());
        let Some(state) = entry.and_then(|entry| entry.downcast_ref::<Arc<T>>()) else {
            panic!("{} is not registered in Services::subsystems", type_name::<T>());
        };
        state.as_ref()
    }
}
