//! Names of pinned tenants: titles, members' names, and the names of API keys.
//!
//! Every node of every region has the tenants' records. So the names of a pinned tenant are stored sealed, under its
//! *name key*. That key is among the tenant's own records (`encryption/record_keys.rs`).
//! [`Tenancy`](model::tenant::service::Tenancy) seals names that come in and opens those that go out: it asks a node of
//! their group that has the master key.
//!
//! Guarantees:
//! - A name always has the same sealed form. So members are compared without any key, and authentication waits for no
//!   other region.
//! - A name that is to be sealed is never proposed in plain text.
//!
//! Limits: names from before format 8, or from before the tenant was pinned, stay in plain text until they are set
//! again. A member's name stays so until the member is removed and added again.
//!
//! A sealed name is [`SEALED`] and, in hex: a nonce, the name encrypted with AES-256-GCM, and a tag. The nonce is a
//! keyed hash of the name. The tenant's number is authenticated.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use bincode::{Decode, Encode};
use futures::future::join_all;
use interface::Refused;
use model::codec::Blob;
use model::format::Format;
use model::id::{GroupId, TenantId};
use model::meta::{TenantChange, TenantCommand, tenants};
use model::tenant::service::NewKey;
use model::tenant::{ApiKey, MAX_TITLE, SEALED, Tenant, is_sealed, is_title, title_of};
use tokio::time::Instant;

use super::CHANGE_TIMEOUT;
use crate::core_parts::Core;
use crate::encryption::record_keys::name_key_of;
use crate::encryption::secret::Secret;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::regions::states::Regions;
use crate::routing::router::Router;
use crate::routing::router::query::{GroupQuery, Queried};

/// How long a change waits for its names to be sealed.
pub(crate) const SEAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an answer waits for its names to be opened.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// Most names in one query.
const PAGE_NAMES: usize = 1000;

/// Seals and opens the names of a tenant.
struct NameCipher {
    tenant: TenantId,
    cipher: LessSafeKey,
    /// The key of the hash that makes a name's nonce.
    nonces: Secret,
}

impl NameCipher {
    fn new(tenant: TenantId, name_key: &Secret) -> Self {
        let derive = |purpose| Secret::new(blake3::derive_key(purpose, name_key.bytes()));
        Self {
            tenant,
            cipher: derive("psp-edge 2026 names of tenants").cipher(),
            nonces: derive("psp-edge 2026 nonces of names of tenants"),
        }
    }

    /// What is authenticated with each name: the tenant's number.
    fn associated(&self) -> Aad<[u8; 4]> {
        Aad::from(self.tenant.0.to_be_bytes())
    }

    /// The sealed form of a name. A sealed name stays as it is.
    fn seal(&self, name: &str) -> String {
        let opened = self.open(name);
        let name = opened.as_deref().unwrap_or(name);
        let mut nonce = [0; NONCE_LEN];
        let mut hasher = blake3::Hasher::new_keyed(self.nonces.bytes());
        hasher.update(name.as_bytes());
        hasher.finalize_xof().fill(&mut nonce);
        let mut sealed = [&nonce[..], name.as_bytes()].concat();
        let tag = self.cipher.seal_in_place_separate_tag(
            Nonce::assume_unique_for_key(nonce),
            self.associated(),
            &mut sealed[NONCE_LEN..],
        );
        let tag = tag.expect("a name is below the cipher's limit");
        sealed.extend_from_slice(tag.as_ref());
        format!("{SEALED}{}", hex::encode(sealed))
    }

    /// The plain text of a sealed name. `None` if the text was not sealed with this key.
    fn open(&self, name: &str) -> Option<String> {
        let mut sealed = hex::decode(name.strip_prefix(SEALED)?).ok()?;
        let (nonce, content) = sealed.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let opened = self.cipher.open_in_place(nonce, self.associated(), content);
        String::from_utf8(opened.ok()?.to_vec()).ok()
    }
}

/// Seals and opens the titles and names of pinned tenants.
pub(crate) struct SealedNames {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
}

impl SealedNames {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
        }
    }

    /// Has a group seal or open names.
    pub(crate) async fn convert_names(
        &self,
        group: GroupId,
        query: NamesQuery,
        timeout: Duration,
    ) -> Result<Vec<String>, TryError> {
        let until = Instant::now() + timeout;
        self.router.query(group, query, until).await
    }

    /// Seals a name.
    async fn seal_name(&self, record: &Tenant, name: &str) -> Result<String, TryError> {
        if !is_title(name) {
            return Err(invalid_title());
        }
        let query = NamesQuery {
            tenant: record.id,
            seal: true,
            names: vec![name.to_owned()],
        };
        let group = self.regions.keys_group(record.id)?;
        let sealed = self.convert_names(group, query, SEAL_TIMEOUT).await?;
        let sealed = sealed.into_iter().next();
        sealed.ok_or(TryError::NotReady(NotReadyReason::NotUnderstood))
    }

    /// The stored form of a tenant's title, or of the name of one of its keys.
    async fn stored_title(&self, record: &Tenant, title: &str) -> Result<String, TryError> {
        if record.residency.is_pinned() {
            self.seal_name(record, title).await
        } else {
            plain_name(title)
        }
    }

    /// The form in which a tenant's record has a member's name, or will have it.
    async fn stored_member(&self, record: &Tenant, name: &str) -> Result<String, TryError> {
        if record.member(name).is_some() {
            return Ok(name.to_owned());
        }
        let is_pinned = record.residency.is_pinned();
        if !is_pinned && !record.has_sealed_members() {
            return plain_name(name);
        }
        let sealed = self.seal_name(record, name).await?;
        let is_stored = is_pinned || record.member(&sealed).is_some();
        Ok(if is_stored { sealed } else { name.to_owned() })
    }

    /// A tenant's current record in the meta group, or `None` if the cluster writes a format without sealed names. A
    /// node whose copy does not show yet that the tenant is pinned would propose a name in plain text.
    async fn current_record_to_seal(&self, tenant: TenantId) -> Result<Option<Tenant>, TryError> {
        if self.node.writes_format(Format::SEALED_NAMES)? {
            self.node.meta()?.barrier(CHANGE_TIMEOUT).await?;
        }
        self.node.read_meta(|view| {
            if Format::load(view)? < Format::SEALED_NAMES {
                return Ok(None);
            }
            tenants::load(view, tenant)
        })
    }

    /// A command with its names in the form in which they are stored.
    pub(crate) async fn with_stored_names(
        &self,
        command: TenantCommand,
    ) -> Result<TenantCommand, TryError> {
        match command {
            TenantCommand::Change { tenant, change } => {
                let change = self.stored_change(tenant, change).await?;
                Ok(TenantCommand::Change { tenant, change })
            }
            TenantCommand::ChangeAll { tenant, changes } => {
                let stored = changes
                    .into_iter()
                    .map(|change| self.stored_change(tenant, change));
                let changes = futures::future::try_join_all(stored).await?;
                Ok(TenantCommand::ChangeAll { tenant, changes })
            }
            command => Ok(command),
        }
    }

    async fn stored_change(
        &self,
        tenant: TenantId,
        change: TenantChange,
    ) -> Result<TenantChange, TryError> {
        let has_name = matches!(
            change,
            TenantChange::Title(_) | TenantChange::SetMember(..) | TenantChange::RemoveMember(_)
        );
        let record = if has_name {
            self.current_record_to_seal(tenant).await?
        } else {
            None
        };
        let Some(record) = record else {
            return Ok(change);
        };
        if record.erased.is_some() {
            // If it were proposed, the log would have the name, although the command is refused.
            return Err(tenant_erased());
        }
        Ok(match change {
            TenantChange::Title(title) => {
                TenantChange::Title(self.stored_title(&record, &title).await?)
            }
            TenantChange::SetMember(name, role) => {
                TenantChange::SetMember(self.stored_member(&record, &name).await?, role)
            }
            TenantChange::RemoveMember(name) => {
                TenantChange::RemoveMember(self.stored_member(&record, &name).await?)
            }
            change => change,
        })
    }

    /// Replaces the names of a new key by their stored form.
    pub(crate) async fn seal_key(&self, key: &mut NewKey) -> Result<(), TryError> {
        let record = match self.local_record_to_seal(key)? {
            Some(record) => Some(record),
            None => self.current_record_to_seal(key.tenant).await?,
        };
        // An erased tenant has no name key any more, and its API keys are removed soon.
        let Some(record) = record.filter(|record| record.erased.is_none()) else {
            return Ok(());
        };
        let name = self.stored_title(&record, &key.name);
        let member = async {
            match &key.member {
                Some(member) => self.stored_member(&record, member).await.map(Some),
                None => Ok(None),
            }
        };
        let (name, member) = tokio::try_join!(name, member)?;
        (key.name, key.member) = (name, member);
        Ok(())
    }

    /// This node's copy of the tenant's record, if it is enough: the names of a pinned tenant are sealed in any case,
    /// and in a cluster of one region no name leaves the region. So keys can be made while the meta group has no
    /// leader.
    fn local_record_to_seal(&self, key: &NewKey) -> Result<Option<Tenant>, TryError> {
        let is_alone = !self.node.links()?.directory.has_other_regions();
        let known = self.node.read_meta(|view| {
            if Format::load(view)? < Format::SEALED_NAMES {
                return Ok(None);
            }
            tenants::load(view, key.tenant)
        })?;
        let has_member = |record: &Tenant| {
            let member = key.member.as_ref();
            member.is_none_or(|name| record.member(name).is_some())
        };
        Ok(known.filter(|it| is_alone || (it.residency.is_pinned() && has_member(it))))
    }

    /// Opens those of a tenant's names that are sealed. They stay sealed if the group with the name key does not answer.
    pub(crate) async fn open_names(&self, tenant: TenantId, names: Vec<&mut String>) {
        let names = names.into_iter();
        let mut sealed: Vec<&mut String> = names.filter(|name| is_sealed(name)).collect();
        if sealed.is_empty() {
            return;
        }
        let Ok(group) = self.regions.keys_group(tenant) else {
            return;
        };
        let queries = sealed.chunks(PAGE_NAMES).map(|page| {
            let query = NamesQuery {
                tenant,
                seal: false,
                names: page.iter().map(|name| (**name).clone()).collect(),
            };
            self.convert_names(group, query, OPEN_TIMEOUT)
        });
        let opened = join_all(queries).await;
        for (page, opened) in sealed.chunks_mut(PAGE_NAMES).zip(opened) {
            match opened {
                Ok(opened) => {
                    for (name, opened) in page.iter_mut().zip(opened) {
                        **name = opened;
                    }
                }
                Err(error) => tracing::debug!(%error, "names of a tenant are shown sealed"),
            }
        }
    }

    /// A tenant with its names in plain text.
    pub(crate) async fn open_tenant(&self, mut tenant: Tenant) -> Tenant {
        let members = tenant.members.iter_mut().map(|member| &mut member.name);
        let names = members.chain([&mut tenant.title]).collect();
        self.open_names(tenant.id, names).await;
        tenant
    }

    /// The same for the result of a lookup.
    pub(crate) async fn open_found(
        &self,
        found: Result<Option<Tenant>, TryError>,
    ) -> Result<Option<Tenant>, TryError> {
        match found? {
            Some(tenant) => Ok(Some(self.open_tenant(tenant).await)),
            None => Ok(None),
        }
    }

    /// Replaces the names of a tenant's keys by their plain text.
    pub(crate) async fn open_keys(&self, tenant: TenantId, keys: &mut [ApiKey]) {
        let mut names = Vec::new();
        for key in keys {
            names.push(&mut key.name);
            names.extend(&mut key.member);
        }
        self.open_names(tenant, names).await;
    }

    /// The author of an audited change, as `key K of MEMBER`, with the member's name in plain text.
    pub(crate) async fn open_author(&self, tenant: TenantId, by: String) -> String {
        let parts = by.split_once(" of ");
        let Some((key, member)) = parts.filter(|(_, member)| is_sealed(member)) else {
            return by;
        };
        let mut member = member.to_owned();
        self.open_names(tenant, vec![&mut member]).await;
        title_of(&format!("{key} of {member}"))
    }
}

/// A name that is stored in plain text.
fn plain_name(name: &str) -> Result<String, TryError> {
    // A long name with this prefix would be taken for a sealed one.
    if is_sealed(name) && !is_title(name) {
        return Err(invalid_title());
    }
    Ok(name.to_owned())
}

fn tenant_erased() -> TryError {
    Refused::Invalid("the tenant was erased".to_owned()).into()
}

pub(crate) fn invalid_title() -> TryError {
    let why = format!(
        "a title or name is invalid: use 1 to {MAX_TITLE} bytes without control characters"
    );
    Refused::Invalid(why).into()
}

#[cfg(test)]
mod tests;

/// Names of a tenant, to be sealed or opened with its name key. Names that
/// do not open stay as they are.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct NamesQuery {
    pub(crate) tenant: TenantId,
    /// Whether the names are to be sealed. Otherwise, those that are sealed are opened.
    pub(crate) seal: bool,
    pub(crate) names: Vec<String>,
}

impl GroupQuery for NamesQuery {
    const NUMBER: u8 = 23;
    const ANSWER_NUMBER: u8 = 20;
    type Answer = Vec<String>;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        (!self.names.is_empty()).then_some(self.tenant)
    }

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let key = if self.seal {
            Some(make_name_key(node, &at, self.tenant).await?)
        } else {
            node.keys
                .record_key(&at.view, at.group.id(), name_key_of(self.tenant))?
        };
        let Some(key) = key else {
            return Ok(self.names.clone());
        };
        let cipher = NameCipher::new(self.tenant, &key);
        let other_form = |name: &String| {
            if self.seal {
                cipher.seal(name)
            } else {
                cipher.open(name).unwrap_or_else(|| name.clone())
            }
        };
        Ok(self.names.iter().map(other_form).collect())
    }
}

/// A tenant's name key. The group's leader makes one if there is none.
pub(crate) async fn make_name_key(
    node: &LocalNode,
    at: &Queried<'_>,
    tenant: TenantId,
) -> Result<Secret, TryError> {
    match node
        .keys
        .add_record_key(at.group, name_key_of(tenant), Secret::random(), at.deadline)
        .await
    {
        Err(TryError::Refused(Refused::Erased)) => Err(tenant_erased()),
        key => key,
    }
}

/// A tenant's name key, wrapped by the master key. If it has none, it gets the given one. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct NameKeyQuery(pub(crate) TenantId, pub(crate) Option<Blob>);

impl GroupQuery for NameKeyQuery {
    const NUMBER: u8 = 77;
    type Answer = Option<Blob>;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.0)
    }

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let (ring, id) = (&node.keys, name_key_of(self.0));
        let key = match &self.1 {
            Some(form) => Some(
                ring.add_record_key(at.group, id, ring.import_key(self.0, form)?, at.deadline)
                    .await?,
            ),
            None => ring.record_key(&at.view, at.group.id(), id)?,
        };
        key.map(|key| ring.export_key(self.0, &key)).transpose()
    }
}
