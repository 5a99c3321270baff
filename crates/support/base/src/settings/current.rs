//! Current property values. Each subsystem subscribes to its settings once and then sees every change.

use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::settings::{Properties, Values};

/// A shared handle to settings, which are replaced atomically when a property changes.
pub type Live<S> = Arc<ArcSwap<S>>;

/// The current values of all properties. Clones share the same state.
#[derive(Clone, Default)]
pub struct CurrentProperties(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    values: Values,
    listeners: Vec<Listener>,
}

type Listener = Box<dyn Fn(&Values) + Send>;

impl CurrentProperties {
    /// Returns a snapshot of the settings.
    #[must_use]
    pub fn read<S: Properties>(&self) -> S {
        self.0.lock().values.read()
    }

    /// Returns a handle that always holds the latest settings.
    #[must_use]
    pub fn live<S: Properties + Send + Sync + 'static>(&self) -> Live<S> {
        self.live_from(Values::read)
    }

    /// Like `live`, but for settings derived from the properties of several crates.
    pub fn live_from<S: Default + Send + Sync + 'static>(&self, build: fn(&Values) -> S) -> Live<S> {
        let live = Live::default();
        let shared = Arc::clone(&live);
        self.subscribe(move |values| shared.store(Arc::new(build(values))));
        live
    }

    /// Calls `listener` immediately and after every change.
    ///
    /// Listeners run in registration order with the lock held, so they must not call back into this [`CurrentProperties`].
    pub fn subscribe(&self, listener: impl Fn(&Values) + Send + 'static) {
        let mut state = self.0.lock();
        listener(&state.values);
        state.listeners.push(Box::new(listener));
    }

    /// Replaces all values and notifies the listeners.
    pub fn replace(&self, values: Values) {
        let mut state = self.0.lock();
        state.listeners.iter().for_each(|listener| listener(&values));
        state.values = values;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Value;

    #[derive(crate::settings::Properties)]
    struct Settings {
        /// A number.
        #[property("number", "Number", range = 0..=9)]
        #[effects(none)]
        number: u8,
    }

    #[test]
    fn listeners_see_initial_values_and_changes_in_registration_order() {
        let current = CurrentProperties::default();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let set = |number| current.replace(Values([("number", Value::Int(number))].into()));
        set(1);
        let live = current.live::<Settings>();
        let log = Arc::clone(&seen);
        current.subscribe(move |values| log.lock().push((values.read::<Settings>().number, live.load().number)));
        set(2);
        assert_eq!(*seen.lock(), [(1, 1), (2, 2)]);
        assert_eq!(current.read::<Settings>().number, 2);
    }
}
