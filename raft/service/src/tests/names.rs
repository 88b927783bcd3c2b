//! Names of pinned tenants: every region shows them, and no region stores them in plain text.

use model::format::Format;
use model::id::{NodeId, RegionId};
use model::meta::TenantChange;
use model::placement;
use model::shard::{TenantKeys, wrapping_key};
use model::tenant::service::{KeyLookup, NewKey, Tenancy as _};
use model::tenant::{KeyHash, Role, is_sealed};

use super::erase::run_background_until;
use super::*;
use crate::testing::requests::new_key;
use crate::testing::{AP, EU, FakeRegions, US};
use crate::{MasterKey, TenantStore};

const TITLE: &str = "The Bank";
const MEMBER: &str = "ada@bank.example";
const KEY: &str = "of the vault";

/// A tenant that is pinned to `us`, made through `eu`.
async fn bank(regions: &FakeRegions) -> TenantId {
    let (name, plan) = ("bank".to_owned(), "payg".to_owned());
    let tenancy = regions.tenancy(EU);
    let made = tenancy.make_tenant(name, TITLE.to_owned(), plan, vec![US]);
    let made = made.await.unwrap();
    assert_eq!(made.title, TITLE);
    made.id
}

fn key_of_member(tenant: TenantId) -> NewKey {
    NewKey {
        name: KEY.to_owned(),
        role: Role::Owner,
        member: Some(MEMBER.to_owned()),
        ..new_key(tenant)
    }
}

/// The role of a key at a region's gateway.
async fn role(regions: &FakeRegions, at: RegionId, hash: &KeyHash) -> Option<Role> {
    let tenancy = regions.tenancy(at);
    let known = match at {
        US => tenancy.identify(hash),
        _ => tenancy.identify_in(US, hash).await,
    };
    match known {
        KeyLookup::Known(access) => Some(access.role),
        KeyLookup::Unknown | KeyLookup::Stale => None,
    }
}

async fn until_erased(tenancy: &TenantStore, tenant: TenantId) {
    while !tenancy.erased(tenant).await.unwrap().is_complete() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Whether any state of a region contains a text.
fn has(regions: &FakeRegions, region: RegionId, text: &str) -> bool {
    let states = regions.stored(region);
    let mut values = states.iter().flat_map(|state| state.0.values());
    values.any(|value| {
        let mut windows = value.windows(text.len());
        windows.any(|window| window == text.as_bytes())
    })
}

#[tokio::test(start_paused = true)]
async fn a_member_of_a_pinned_tenant_has_a_name_everywhere_and_no_region_stores_it() {
    let regions = FakeRegions::new([1.0; 3]);
    let tenant = bank(&regions).await;
    let change = async |change| regions.tenancy(AP).change_tenant(tenant, change).await;
    let member = |role| TenantChange::SetMember(MEMBER.to_owned(), role);
    let changed = change(member(Role::Owner)).await.unwrap();
    assert_eq!(changed.members[0].name, MEMBER);
    let new = key_of_member(tenant);
    let (made, _) = regions.tenancy(EU).make_key(new.clone()).await.unwrap();
    assert_eq!((&*made.name, made.member.as_deref()), (KEY, Some(MEMBER)));
    for region in [EU, US, AP] {
        assert_eq!(role(&regions, region, &new.hash).await, Some(Role::Owner));
        let tenancy = regions.tenancy(region);
        let shown = tenancy.tenant(tenant).await.unwrap().unwrap();
        assert_eq!((&*shown.title, &*shown.members[0].name), (TITLE, MEMBER));
        assert_eq!(tenancy.tenant_named("bank").await.unwrap(), Some(shown));
        let keys = tenancy.keys(tenant).await.unwrap();
        assert_eq!(keys, std::slice::from_ref(&made));
        for text in [TITLE, MEMBER, KEY] {
            assert!(!has(&regions, region, text), "{text}");
        }
    }
    // It is the same member, although the name was sealed again.
    let changed = change(member(Role::Reader)).await.unwrap();
    assert_eq!(changed.members.len(), 1);
    assert_eq!(role(&regions, US, &new.hash).await, Some(Role::Reader));
    let no_member = TenantChange::RemoveMember(MEMBER.to_owned());
    let changed = change(no_member).await.unwrap();
    assert!(changed.members.is_empty());
    for region in [EU, US, AP] {
        assert_eq!(role(&regions, region, &new.hash).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn names_are_shown_sealed_and_not_changed_while_the_ledger_region_does_not_answer() {
    let regions = FakeRegions::new([1.0; 3]);
    let tenant = bank(&regions).await;
    regions.kill(US);
    let tenancy = regions.tenancy(EU);
    let shown = tenancy.tenants(None, 10).await.unwrap();
    let shown = shown.into_iter().find(|it| it.id == tenant).unwrap();
    assert!(is_sealed(&shown.title), "{}", shown.title);
    let change = TenantChange::Title("Another".to_owned());
    let failed = tenancy.change_tenant(tenant, change).await;
    assert!(matches!(failed, Err(Failure::Unavailable { .. })));
    assert!(!has(&regions, EU, "Another"));
    regions.start(US).await;
    let shown = tenancy.tenant(tenant).await.unwrap().unwrap();
    assert_eq!(shown.title, TITLE);
}

#[tokio::test(start_paused = true)]
async fn the_names_of_an_erased_tenant_open_nowhere() {
    let regions = FakeRegions::new([1.0; 3]);
    let tenant = bank(&regions).await;
    let has_key = || {
        let states = regions.stored(US);
        let mut keys = states.iter().map(|state| TenantKeys::load(state, tenant));
        keys.any(|keys| !keys.unwrap().keys.is_empty())
    };
    assert!(has_key());
    let tenancy = regions.tenancy(EU);
    let erased = tenancy.change_tenant(tenant, TenantChange::Erase).await;
    assert!(erased.unwrap().erased.is_some());
    let limit = Duration::from_mins(5);
    let erased = until_erased(&tenancy, tenant);
    tokio::time::timeout(limit, erased).await.unwrap();
    assert!(!has_key());
}

#[tokio::test]
async fn before_format_eight_and_without_regions_names_are_stored_as_they_are() {
    let region = region(1, 1);
    let tenancy = region.tenancy(1);
    let make = async |name: &str, regions| {
        let (title, plan) = (TITLE.to_owned(), "payg".to_owned());
        let made = tenancy.make_tenant(name.to_owned(), title, plan, regions);
        made.await.unwrap().id
    };
    let directory = region.group_by_id(placement::directory_group(region.region()));
    let has_key = |tenant| {
        let keys = TenantKeys::load(&directory.stored(NodeId(1)), tenant);
        keys.unwrap().newest() > 0
    };
    assert!(!has_key(make("free", Vec::new()).await));
    region.write_format(Format(7));
    let old = make("old", vec![region.region()]).await;
    assert!(!has_key(old));
    // A name from before stays in plain text, so that the keys of its member go on working.
    let member = TenantChange::SetMember(MEMBER.to_owned(), Role::Member);
    tenancy.change_tenant(old, member.clone()).await.unwrap();
    region.write_format(Format::NEWEST);
    let changed = tenancy.change_tenant(old, member).await.unwrap();
    assert_eq!((changed.members.len(), has_key(old)), (1, false));
    assert!(has_key(make("new", vec![region.region()]).await));
}

#[tokio::test]
async fn the_key_of_names_is_wrapped_anew_with_all_others() {
    let region = region(1, 1);
    let (service, tenancy) = (region.service(1), region.tenancy(1));
    let (name, title) = ("bank".to_owned(), TITLE.to_owned());
    let made = tenancy.make_tenant(name, title, "payg".to_owned(), vec![region.region()]);
    let tenant = made.await.unwrap().id;
    let directory = region.group_by_id(placement::directory_group(region.region()));
    let is_under = |master| {
        let keys = TenantKeys::load(&directory.stored(NodeId(1)), tenant).unwrap();
        keys.keys
            .iter()
            .map(|(_, form)| wrapping_key(&form.0))
            .eq([master])
    };
    assert!(is_under(1));
    let keys = [(1, [42; 32]), (2, [43; 32])].map(|(id, key)| MasterKey::new(id, key));
    service.parts.core.node.keys.replace_file_keys(keys.into());
    service.use_master_key(2).await.unwrap();
    run_background_until(&region, || is_under(2)).await;
    let shown = tenancy.tenant(tenant).await.unwrap().unwrap();
    assert_eq!(shown.title, TITLE);
}
