//! A value in this process that rejects writes of an old leader.

use super::{Stale, admit};
use quorate_core::lock;
use quorate_core::types::FencingToken;
use std::sync::Mutex;

/// A value and the highest token that it has seen. Share it by reference or in an `Arc`.
///
/// ```
/// use quorate_leader_election::FencingToken;
/// use quorate_leader_election::guard::Register;
///
/// let register = Register::new(vec!["old plan"]);
/// let (old, new) = (FencingToken(7), FencingToken(8));
/// register.write(old, |plan| plan.push("by the old leader"))?;
/// let plan = register.seal(new, Clone::clone)?; // from now on, `old` is rejected
/// assert!(register.write(old, |plan| plan.clear()).is_err());
/// assert_eq!(plan.len(), 2);
/// # Ok::<_, quorate_leader_election::guard::Stale>(())
/// ```
#[derive(Debug)]
pub struct Register<T> {
    inner: Mutex<Inner<T>>,
}

#[derive(Debug)]
struct Inner<T> {
    highest: FencingToken,
    value: T,
}

impl<T> Register<T> {
    /// Returns a register that has seen no token.
    pub const fn new(value: T) -> Self {
        Self {
            inner: Mutex::new(Inner {
                highest: FencingToken(0),
                value,
            }),
        }
    }

    /// Raises the highest token, and then reads. No older leader can change what `read` sees.
    ///
    /// # Errors
    /// The register has seen a newer token.
    pub fn seal<R>(&self, token: FencingToken, read: impl FnOnce(&T) -> R) -> Result<R, Stale> {
        self.write(token, |value| read(&*value))
    }

    /// Changes the value, unless the register has seen a newer token. If `write` panics, the changes that it has made so far
    /// remain.
    ///
    /// # Errors
    /// The register has seen a newer token. Nothing was changed.
    pub fn write<R>(
        &self,
        token: FencingToken,
        write: impl FnOnce(&mut T) -> R,
    ) -> Result<R, Stale> {
        let mut inner = lock(&self.inner);
        inner.highest = admit(inner.highest, token)?;
        Ok(write(&mut inner.value))
    }

    /// Returns the highest token that the register has seen.
    pub fn highest(&self) -> FencingToken {
        lock(&self.inner).highest
    }
}
