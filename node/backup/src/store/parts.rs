//! Transfers large objects in parts. So a slow line needs no request that takes many minutes, and a broken connection
//! loses at most one part.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::stream::{FuturesOrdered, FuturesUnordered};
use object_store::path::Path;
use object_store::{
    Error, GetOptions, GetRange, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt as _,
    Result, UpdateVersion, UploadPart,
};
use tokio::time::timeout;

/// How many parts are transferred at a time. One fills the line while the other waits for its answer. More would only
/// make each of them slower.
const CONCURRENT_PARTS: usize = 2;
/// Longest wait for a store to remove the parts of an upload that failed.
const ABORT: Duration = Duration::from_secs(10);
/// How often an object is read anew if it is replaced meanwhile.
const READS: usize = 5;

/// Stores an object in requests of at most `part` bytes. It becomes visible when it is complete.
pub(super) async fn put(
    store: &dyn ObjectStore,
    path: &Path,
    bytes: Bytes,
    part: usize,
) -> Result<()> {
    if bytes.len() <= part {
        return store.put(path, bytes.into()).await.map(drop);
    }
    let stored = upload(store, path, bytes.clone(), part).await;
    if !matches!(stored, Err(Error::NotFound { .. })) {
        return stored;
    }
    // The store does not know the upload. MinIO removes an upload when it is complete. So this error also occurs if the
    // answer was lost and the client library repeated the request.
    let found = get(store, path, part).await;
    if found.is_ok_and(|(found, _)| found == bytes) {
        return Ok(());
    }
    upload(store, path, bytes, part).await
}

async fn upload(store: &dyn ObjectStore, path: &Path, bytes: Bytes, part: usize) -> Result<()> {
    let mut upload = store.put_multipart(path).await?;
    let stored = match send(upload.as_mut(), bytes, part).await {
        Ok(()) => upload.complete().await.map(drop),
        failed => failed,
    };
    if stored.is_err() {
        // Parts that remain in spite of this cost storage until a rule of the bucket removes them.
        let _aborted = timeout(ABORT, upload.abort()).await;
    }
    stored
}

async fn send(upload: &mut dyn MultipartUpload, mut bytes: Bytes, part: usize) -> Result<()> {
    let mut sent = FuturesUnordered::<UploadPart>::new();
    while !bytes.is_empty() {
        if sent.len() == CONCURRENT_PARTS {
            sent.try_next().await?;
        }
        let next = bytes.split_to(part.min(bytes.len()));
        sent.push(upload.put_part(next.into()));
    }
    while sent.try_next().await?.is_some() {}
    Ok(())
}

/// Reads an object in requests of at most `part` bytes, and returns its version. All parts are of that version.
pub(super) async fn get(
    store: &dyn ObjectStore,
    path: &Path,
    part: usize,
) -> Result<(Bytes, UpdateVersion)> {
    for _ in 1..READS {
        match get_once(store, path, part).await {
            Err(Error::Precondition { .. }) => {}
            read => return read,
        }
    }
    get_once(store, path, part).await
}

/// Reads the object once. Fails with [`Error::Precondition`] if it is replaced meanwhile.
async fn get_once(
    store: &dyn ObjectStore,
    path: &Path,
    part: usize,
) -> Result<(Bytes, UpdateVersion)> {
    let object = store.head(path).await?;
    if object.size <= part as u64 {
        let read = store.get(path).await?;
        let version = version_of(&read.meta);
        return Ok((read.bytes().await?, version));
    }
    let bytes = get_parts(store, &object, part as u64).await?;
    Ok((bytes, version_of(&object)))
}

async fn get_parts(store: &dyn ObjectStore, object: &ObjectMeta, part: u64) -> Result<Bytes> {
    let size = usize::try_from(object.size).unwrap_or_default();
    let (mut bytes, mut asked) = (Vec::<u8>::with_capacity(size), FuturesOrdered::new());
    let mut from = 0;
    loop {
        while from < object.size && asked.len() < CONCURRENT_PARTS {
            let to = object.size.min(from + part);
            asked.push_back(get_part(store, object, from..to));
            from = to;
        }
        match asked.try_next().await? {
            Some(next) => bytes.extend_from_slice(&next),
            None => return Ok(bytes.into()),
        }
    }
}

async fn get_part(
    store: &dyn ObjectStore,
    object: &ObjectMeta,
    range: Range<u64>,
) -> Result<Bytes> {
    let options = GetOptions {
        if_match: object.e_tag.clone(),
        range: Some(GetRange::Bounded(range)),
        ..GetOptions::default()
    };
    let read = store.get_opts(&object.location, options).await?;
    // Some stores ignore the condition.
    if read.meta.e_tag != object.e_tag {
        return Err(Error::Precondition {
            path: object.location.to_string(),
            source: "it was replaced while it was read".into(),
        });
    }
    read.bytes().await
}

fn version_of(object: &ObjectMeta) -> UpdateVersion {
    UpdateVersion {
        e_tag: object.e_tag.clone(),
        version: object.version.clone(),
    }
}
