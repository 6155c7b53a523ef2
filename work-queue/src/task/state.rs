//! The state that the handlers of tasks share.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;

/// The argument by which a handler receives a value of [`Workers::state`](super::Workers::state). It dereferences to that value.
#[derive(Debug, Default)]
pub struct Shared<S: ?Sized>(pub Arc<S>);

impl<S> Shared<S> {
    /// Wraps a value, for example to call a handler in a test.
    pub fn new(state: S) -> Self {
        Self(Arc::new(state))
    }
}

impl<S: ?Sized> Clone for Shared<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: ?Sized> Deref for Shared<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.0
    }
}

/// Values by their types.
#[derive(Default)]
pub(super) struct States(HashMap<TypeId, Arc<dyn Any + Send + Sync>>);

impl States {
    pub(super) fn insert<S: Send + Sync + 'static>(&mut self, state: S) {
        self.0
            .insert(TypeId::of::<Arc<S>>(), Arc::new(Arc::new(state)));
    }

    /// Returns the value of type `S`, also if it was given in an `Arc` or a `Shared`.
    pub(super) fn get<S: ?Sized + 'static>(&self) -> Option<Shared<S>> {
        let plain = self.exact::<S>();
        let in_arc = || self.exact::<Arc<S>>().map(|outer| &**outer);
        let in_shared = || self.exact::<Shared<S>>().map(|outer| &outer.0);
        plain
            .or_else(in_arc)
            .or_else(in_shared)
            .cloned()
            .map(Shared)
    }

    fn exact<S: ?Sized + 'static>(&self) -> Option<&Arc<S>> {
        self.0.get(&TypeId::of::<Arc<S>>())?.downcast_ref()
    }
}
