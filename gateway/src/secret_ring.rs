//! What is derived from each cluster secret that the gateway accepts. The first one issues; all of them verify.

use interface::Cursor;
use model::id::TenantId;
use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::sealed::Sealer;
use crate::token::{BadToken, SeenVersions, Tokens};

/// See the module. It is never empty.
pub(crate) struct SecretRing<T>(RwLock<Vec<T>>);

impl<T> SecretRing<T> {
    pub(crate) fn new(current: T) -> Self {
        Self(RwLock::new(vec![current]))
    }

    pub(crate) fn replace(&self, current: T, others: impl Iterator<Item = T>) {
        let all = [current].into_iter().chain(others).collect();
        *self.0.write() = all;
    }

    pub(crate) fn current(&self) -> MappedRwLockReadGuard<'_, T> {
        RwLockReadGuard::map(self.0.read(), |all| &all[0])
    }

    fn find<R>(&self, open: impl FnMut(&T) -> Option<R>) -> Option<R> {
        self.0.read().iter().find_map(open)
    }
}

impl SecretRing<Tokens> {
    pub(crate) fn open(&self, tenant: TenantId, text: &str) -> Result<SeenVersions, BadToken> {
        self.find(|tokens| tokens.open(tenant, text).ok())
            .ok_or(BadToken)
    }

    pub(crate) fn open_cursor(&self, tenant: TenantId, text: &str) -> Result<Cursor, BadToken> {
        self.find(|tokens| tokens.open_cursor(tenant, text).ok())
            .ok_or(BadToken)
    }
}

impl SecretRing<Sealer> {
    pub(crate) fn seal(&self, context: &str, value: &impl Serialize) -> String {
        self.current().seal(context, value)
    }

    pub(crate) fn open<T: DeserializeOwned>(&self, context: &str, text: &str) -> Option<T> {
        self.find(|sealer| sealer.open(context, text))
    }
}
