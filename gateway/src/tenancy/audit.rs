//! Pages of audit logs.

use api::records::{AuditLog, AuditRecord};
use futures::future::try_join;
use interface::Failure;
use model::id::TenantId;
use model::tenant::service::Tenancy;

/// Most records in one answer.
const MAX_PAGE_RECORDS: usize = 1000;
/// In [`log_of_default`], how many bits of a record's number count the tenant's own records.
const OWN_BITS: u32 = 32;

/// The records of a log after a number.
pub(crate) async fn log(
    tenancy: &dyn Tenancy,
    of: TenantId,
    after: u64,
) -> Result<AuditLog, Failure> {
    let (records, head) = tenancy.audit_records(of, after, MAX_PAGE_RECORDS).await?;
    Ok(AuditLog {
        records: records.iter().map(AuditRecord::from).collect(),
        of: head.records,
    })
}

/// The last hundred records of a log before a number.
pub(crate) async fn log_before(
    tenancy: &dyn Tenancy,
    of: TenantId,
    before: u64,
) -> Result<AuditLog, Failure> {
    const RECORDS: u8 = 100;
    let (_, head) = tenancy.audit_records(of, 0, 1).await?;
    let last = head.records.min(before.saturating_sub(1));
    let (records, head) = tenancy
        .audit_records(of, last.saturating_sub(RECORDS.into()), RECORDS.into())
        .await?;
    let records = records.iter().filter(|record| record.number <= last);
    Ok(AuditLog {
        records: records.map(AuditRecord::from).collect(),
        of: head.records,
    })
}

/// The audit log of the tenant `default`, merged with the operator's by time. Versions 0.1.0 and 0.2.0 wrote the
/// operator's changes into that tenant's log, and programs of operators read them there.
///
/// Each record's number contains a position in both logs, so that a reader can continue after it: `records of the
/// operator * 2^32 + records of the tenant`. Numbers from version 0.1.0 stay valid. A record's hash is that of its own
/// log.
pub(crate) async fn log_of_default(tenancy: &dyn Tenancy, after: u64) -> Result<AuditLog, Failure> {
    let position = |own: u64, operators: u64| (operators << OWN_BITS) | own;
    let mut operators = after >> OWN_BITS;
    let mut own = after - (operators << OWN_BITS);
    let ((of_tenant, head), (of_operator, operators_head)) = try_join(
        tenancy.audit_records(TenantId::DEFAULT, own, MAX_PAGE_RECORDS),
        tenancy.audit_records(TenantId::OPERATOR, operators, MAX_PAGE_RECORDS),
    )
    .await?;
    let of_tenant = of_tenant.iter().map(|record| (false, record));
    let of_operator = of_operator.iter().map(|record| (true, record));
    let mut records: Vec<_> = of_tenant.chain(of_operator).collect();
    // The sort is stable, and the times of a log never go back. So the records of each log keep their order.
    records.sort_by_key(|(_, record)| record.at);
    records.truncate(MAX_PAGE_RECORDS);
    let records = records.into_iter().map(|(is_operators, record)| {
        if is_operators {
            operators = record.number;
        } else {
            own = record.number;
        }
        AuditRecord {
            number: position(own, operators),
            ..record.into()
        }
    });
    Ok(AuditLog {
        records: records.collect(),
        of: position(head.records, operators_head.records),
    })
}
