//! Tests with a simulated bucket that can be slow, fail, or change its objects.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use object_store::aws::AmazonS3ConfigKey;
use object_store::{BackoffConfig, RetryConfig};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::*;

mod outages;

const KIB: usize = 1 << 10;
const PART: usize = 16 * KIB;
/// The path of the object `large` in the bucket.
const LARGE: &str = "/backups/psp/large";

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Bytes>,
    /// The parts of the current upload.
    parts: BTreeMap<usize, Bytes>,
    /// Method and target of each request.
    requests: Vec<String>,
    /// Size of the largest request or answer, in bytes.
    largest: usize,
    /// The time that the line needs for each KiB.
    time_for_kib: Duration,
    /// When the line has transferred everything that was sent.
    line_is_free: Option<Instant>,
    has_no_conditions: bool,
    /// Requests that fail once: a part of the request's first line, and the status of the answer.
    failures: Vec<(&'static str, &'static str)>,
    /// Requests that are carried out, but whose answer is lost once: a part of the first line.
    lost: Vec<&'static str>,
    /// A header that the bucket ignores, in lower case.
    ignored: &'static str,
    /// The content that replaces an object after a part of it was read.
    replacement: Option<Bytes>,
}

struct Request {
    /// Method and target, as in `PUT /backups/psp/large`.
    line: String,
    /// The headers, by their names in lower case.
    headers: BTreeMap<String, String>,
    content: Bytes,
}

struct Answer {
    status: &'static str,
    /// Additional headers.
    headers: String,
    content: Bytes,
}

impl Answer {
    fn new(status: &'static str, headers: String, content: impl Into<Bytes>) -> Self {
        let content = content.into();
        Self {
            status,
            headers,
            content,
        }
    }
}

fn tag(content: &Bytes) -> String {
    format!("\"{}\"", blake3::hash(content).to_hex())
}

fn tag_header(content: &Bytes) -> String {
    format!("etag: {}\r\n", tag(content))
}

impl Request {
    /// Reads a request. `None` if the client has closed the connection.
    async fn read(stream: &mut BufReader<TcpStream>) -> Option<Self> {
        let mut lines = Vec::new();
        loop {
            let mut line = String::new();
            stream.read_line(&mut line).await.ok()?;
            if line.trim().is_empty() {
                break;
            }
            lines.push(line);
        }
        let (first, headers) = lines.split_first()?;
        let headers = headers.iter().filter_map(|line| line.split_once(':'));
        let headers: BTreeMap<String, String> = headers
            .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
            .collect();
        let length = headers.get("content-length");
        let length = length.map_or(0, |length| length.parse().expect("a length"));
        let mut content = vec![0; length];
        stream.read_exact(&mut content).await.ok()?;
        Some(Self {
            line: first.trim().trim_end_matches(" HTTP/1.1").to_owned(),
            headers,
            content: content.into(),
        })
    }

    fn range(&self) -> Option<Range<usize>> {
        let range = self.headers.get("range")?.strip_prefix("bytes=")?;
        let (first, last) = range.split_once('-')?;
        Some(first.parse().ok()?..last.parse::<usize>().ok()? + 1)
    }

    /// Whether the stored object meets the request's conditions.
    fn is_met(&self, stored: Option<&Bytes>) -> bool {
        let has_tag = |wanted: &String| stored.is_some_and(|it| tag(it) == *wanted);
        let is_new = !self.headers.contains_key("if-none-match") || stored.is_none();
        self.headers.get("if-match").is_none_or(has_tag) && is_new
    }
}

impl Bucket {
    fn answer(&mut self, request: &Request) -> Answer {
        self.requests.push(request.line.clone());
        let mut failures = self.failures.iter();
        let failure = failures.position(|(piece, _)| request.line.contains(piece));
        if let Some(failure) = failure {
            let (_, status) = self.failures.remove(failure);
            return Answer::new(status, String::new(), "");
        }
        let (method, target) = request.line.split_once(' ').expect("a target");
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let is_conditional = request.headers.keys().any(|name| name.starts_with("if-"));
        if self.has_no_conditions && method == "PUT" && is_conditional {
            return Answer::new("501 Not Implemented", String::new(), "");
        }
        if !request.is_met(self.objects.get(path)) {
            return Answer::new("412 Precondition Failed", String::new(), "");
        }
        let (step, number) = query.split_once('=').unwrap_or((query, ""));
        match (method, step) {
            ("GET", _) if query.contains("versions") => {
                let content = "<ListVersionsResult><Version><Key>psp/keys/a</Key><VersionId>old</VersionId>\
                    <IsLatest>false</IsLatest></Version></ListVersionsResult>";
                Answer::new("200 OK", String::new(), content)
            }
            ("POST", "delete") => Answer::new("501 Not Implemented", String::new(), ""),
            ("GET" | "HEAD", _) => self.read(path, request.range()),
            ("POST", "uploads") => {
                self.parts.clear();
                let content = "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>";
                Answer::new("200 OK", String::new(), content)
            }
            ("PUT", "partNumber") => {
                let number = number.split('&').next().unwrap_or_default();
                let number = number.parse().expect("a number");
                self.parts.insert(number, request.content.clone());
                Answer::new("200 OK", tag_header(&request.content), "")
            }
            // Like MinIO, the bucket removes an upload when it is complete.
            ("POST", "uploadId") if self.parts.is_empty() => {
                Answer::new("404 Not Found", String::new(), "")
            }
            ("POST", "uploadId") => {
                let parts = std::mem::take(&mut self.parts).into_values();
                let whole: Bytes = parts.flatten().collect();
                let content = format!(
                    "<CompleteMultipartUploadResult><ETag>{}</ETag></CompleteMultipartUploadResult>",
                    tag(&whole)
                );
                self.objects.insert(path.to_owned(), whole);
                Answer::new("200 OK", String::new(), content)
            }
            ("PUT", _) => {
                let content = request.content.clone();
                let headers = tag_header(&content);
                self.objects.insert(path.to_owned(), content);
                Answer::new("200 OK", headers, "")
            }
            _ => Answer::new("204 No Content", String::new(), ""),
        }
    }

    /// Whether the answer to this request is lost.
    fn loses(&mut self, request: &Request) -> bool {
        let mut lost = self.lost.iter();
        let lost = lost.position(|piece| request.line.contains(*piece));
        lost.map(|lost| self.lost.remove(lost)).is_some()
    }

    fn read(&mut self, path: &str, range: Option<Range<usize>>) -> Answer {
        let Some(content) = self.objects.get(path).cloned() else {
            return Answer::new("404 Not Found", String::new(), "");
        };
        let tag = tag_header(&content);
        let Some(range) = range else {
            return Answer::new("200 OK", tag, content);
        };
        if let Some(replacement) = self.replacement.take() {
            self.objects.insert(path.to_owned(), replacement);
        }
        let (first, last, length) = (range.start, range.end - 1, content.len());
        let headers = format!("{tag}content-range: bytes {first}-{last}/{length}\r\n");
        Answer::new("206 Partial Content", headers, content.slice(range))
    }
}

/// Waits until the line has transferred so many bytes, after all earlier ones.
async fn until_carried(bucket: &Mutex<Bucket>, bytes: usize) {
    if bytes == 0 {
        return;
    }
    let is_free = {
        let mut bucket = bucket.lock();
        bucket.largest = bucket.largest.max(bytes);
        let kib = u32::try_from(bytes / KIB).expect("not so large");
        let now = Instant::now();
        let begins = bucket.line_is_free.map_or(now, |free| free.max(now));
        let is_free = begins + bucket.time_for_kib * kib;
        bucket.line_is_free = Some(is_free);
        is_free
    };
    sleep_until(is_free).await;
}

/// Answers one request. `None` if the client does not wait for the answer.
async fn answer(stream: TcpStream, bucket: &Mutex<Bucket>) -> Option<()> {
    let mut stream = BufReader::new(stream);
    let mut request = Request::read(&mut stream).await?;
    until_carried(bucket, request.content.len()).await;
    request.headers.remove(bucket.lock().ignored);
    let answer = bucket.lock().answer(&request);
    if bucket.lock().loses(&request) {
        return None;
    }
    let (status, headers, length) = (answer.status, answer.headers, answer.content.len());
    let head = format!(
        "HTTP/1.1 {status}\r\n{headers}content-length: {length}\r\nconnection: close\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.ok()?;
    if !request.line.starts_with("HEAD") {
        until_carried(bucket, length).await;
        stream.write_all(&answer.content).await.ok()?;
    }
    stream.shutdown().await.ok()
}

/// A place in a simulated bucket. Its server runs until this is dropped.
struct Served {
    place: BackupStore,
    bucket: Arc<Mutex<Bucket>>,
    _server: JoinSet<()>,
}

impl Served {
    async fn start(bucket: Bucket, limits: &TransferLimits) -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a socket");
        let endpoint = format!("http://{}", socket.local_addr().expect("an address"));
        let variables = pairs(&[
            ("AWS_ACCESS_KEY_ID", "key"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_ENDPOINT", endpoint.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
        ]);
        let url = Url::parse("s3://backups/psp").expect("a URL");
        let place = BackupStore::in_store(&url, variables, limits).expect("a place");
        let (bucket, mut server) = (Arc::new(Mutex::new(bucket)), JoinSet::new());
        let served = Arc::clone(&bucket);
        server.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = socket.accept().await {
                let bucket = Arc::clone(&served);
                connections.spawn(async move { answer(stream, &bucket).await });
            }
        });
        Self {
            place,
            bucket,
            _server: server,
        }
    }

    /// Starts with an empty bucket that has a fault, and a client that retries so often.
    async fn with(retries: usize, fault: impl FnOnce(&mut Bucket)) -> Self {
        let mut bucket = Bucket::default();
        fault(&mut bucket);
        Self::start(bucket, &limits(retries)).await
    }

    /// Stores one KiB under a name, on the condition that the name is new.
    async fn create(&self, name: &str) -> Result<bool, Problem> {
        let missing = &ObjectVersion::Missing;
        self.place.replace(name, content(1), missing).await
    }

    /// The number of requests with this text in their first line.
    fn count(&self, piece: &str) -> usize {
        let bucket = self.bucket.lock();
        let requests = bucket.requests.iter();
        requests.filter(|line| line.contains(piece)).count()
    }
}

fn pairs(variables: &[(&str, &str)]) -> Vec<(String, String)> {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    variables.iter().map(owned).collect()
}

/// The timeout is 150 ms for requests without content, and 550 ms for parts.
fn limits(max_retries: usize) -> TransferLimits {
    let backoff = BackoffConfig {
        init_backoff: Duration::from_millis(1),
        ..BackoffConfig::default()
    };
    TransferLimits {
        part: PART,
        answer: Duration::from_millis(150),
        bytes_per_second: 40 << 10,
        retry: RetryConfig {
            backoff,
            max_retries,
            ..RetryConfig::default()
        },
    }
}

/// Content whose parts all differ.
fn content(kib: usize) -> Bytes {
    let bytes = (0..kib * KIB).map(|at| u8::try_from(at % 251).expect("a byte"));
    bytes.collect()
}

#[tokio::test]
async fn a_large_object_goes_in_parts_and_comes_back_whole() {
    let served = Served::start(Bucket::default(), &limits(5)).await;
    for kib in [1, 16, 100] {
        let content = content(kib);
        let object = served.place.put("large", content.clone()).await;
        assert_eq!(served.bucket.lock().objects[LARGE], content);
        let read = served.place.get(&object.expect("stored")).await;
        assert_eq!(read.expect("read"), content);
    }
    assert_eq!(served.bucket.lock().largest, PART);
}

/// The whole object takes longer than the timeout of a request without content.
#[tokio::test]
async fn a_slow_line_causes_no_error() {
    let served = Served::with(5, |bucket| bucket.time_for_kib = Duration::from_millis(2)).await;
    let (place, content) = (&served.place, content(100));
    let object = place.put("large", content.clone()).await.expect("stored");
    assert_eq!(place.get(&object).await.expect("read"), content);
    // Conditional writes have no parts.
    let replaced = place.replace("keys", content.clone(), &ObjectVersion::Missing);
    assert!(replaced.await.expect("stored"));
    assert_eq!(served.bucket.lock().largest, content.len());
}

#[tokio::test]
async fn a_part_that_fails_is_sent_again() {
    let failures = vec![("partNumber=2", "503 Service Unavailable")];
    let served = Served::with(5, |bucket| bucket.failures = failures).await;
    let content = content(100);
    let object = served.place.put("large", content.clone()).await;
    object.expect("stored");
    assert_eq!(served.bucket.lock().objects[LARGE], content);
    assert!(served.count("partNumber=2") > 1);
}

#[tokio::test]
async fn an_upload_that_is_refused_is_aborted() {
    let failures = vec![("partNumber=2", "403 Forbidden")];
    let served = Served::with(5, |bucket| bucket.failures = failures).await;
    let object = served.place.put("large", content(100)).await;
    assert!(object.is_err());
    assert!(served.bucket.lock().objects.is_empty());
    assert!(served.count("DELETE /backups/psp/large?uploadId=1") > 0);
}

#[tokio::test]
async fn an_object_that_is_replaced_meanwhile_is_read_anew() {
    let (old, new) = (content(100), content(60).slice(1..));
    let mut bucket = Bucket::default();
    bucket.objects.insert(LARGE.to_owned(), old);
    bucket.replacement = Some(new.clone());
    let served = Served::start(bucket, &limits(5)).await;
    let (read, seen) = served.place.read("large").await.expect("read");
    assert!(read.is_some_and(|read| read == new));
    let ObjectVersion::Stored(version) = seen else {
        panic!("it has a version");
    };
    assert_eq!(version.e_tag, Some(tag(&new)));
}

#[tokio::test]
async fn a_store_that_does_not_answer_is_noticed() {
    let served = Served::with(1, |bucket| bucket.time_for_kib = Duration::from_hours(1)).await;
    let stored = timeout(
        Duration::from_secs(10),
        served.place.put("large", content(1)),
    );
    let problem = stored.await.expect("an end").expect_err("no answer");
    let text = chain(&problem);
    assert!(text.contains("took longer than 175ms"), "{text}");
}

#[tokio::test]
async fn a_store_without_conditional_writes_is_warned_of_and_used() {
    let served = Served::with(5, |bucket| bucket.has_no_conditions = true).await;
    let place = &served.place;
    assert!(place.reserve("tenants/now").await.expect("stored"));
    assert!(place.has_warned.load(Ordering::Relaxed));
    // The refusal is not treated as an outage, so the write is not repeated.
    assert_eq!(served.count("PUT"), 2);
    let replaced = place.replace("keys/names", Bytes::new(), &ObjectVersion::Missing);
    assert!(replaced.await.expect("stored"));
}

#[test]
fn variables_of_other_programs_are_ignored() {
    let others =
        "TOKEN ENDPOINT ENDPOINT_URL REGION BUCKET TIMEOUT ALLOW_HTTP PROXY_URL MY_AWS_REGION";
    let others = others
        .split(' ')
        .map(|name| (name.to_owned(), "1".to_owned()));
    let found = variables::settings(others);
    assert!(found.is_empty(), "{found:?}");
}

#[test]
fn variables_of_aws_are_settings() {
    let key = |name: &str| name.parse::<AmazonS3ConfigKey>().expect("a setting");
    for (name, setting) in [
        ("AWS_ACCESS_KEY_ID", "access_key_id"),
        ("AWS_SECRET_ACCESS_KEY", "secret_access_key"),
        ("AWS_SESSION_TOKEN", "token"),
        ("AWS_REGION", "region"),
        ("aws_region", "region"),
        ("AWS_DEFAULT_REGION", "default_region"),
        ("AWS_ENDPOINT", "endpoint"),
        ("AWS_ENDPOINT_URL", "endpoint"),
        ("AWS_ENDPOINT_URL_S3", "endpoint"),
        ("AWS_ALLOW_HTTP", "allow_http"),
        ("AWS_PROXY_URL", "proxy_url"),
        ("AWS_TIMEOUT", "timeout"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "web_identity_token_file"),
    ] {
        let found = variables::settings(pairs(&[(name, "1"), ("AWS_PROFILE", "unknown")]));
        assert_eq!(found, [(key(setting), "1".to_owned())], "{name}");
    }
}

#[test]
fn the_endpoint_for_s3_has_priority_over_the_one_for_all_services() {
    for (variables, endpoint) in [
        ([("_URL", "all"), ("_URL_S3", "s3")], "s3"),
        ([("_URL_S3", "s3"), ("_URL", "all")], "s3"),
        ([("_URL_S3", "s3"), ("_URL", "")], "s3"),
        ([("_URL_S3", ""), ("_URL", "all")], "all"),
        ([("", "own"), ("_URL_S3", "s3")], "own"),
    ] {
        let named = variables.map(|(end, value)| (format!("AWS_ENDPOINT{end}"), value.to_owned()));
        let found = variables::settings(named);
        assert_eq!(
            found,
            [(AmazonS3ConfigKey::Endpoint, endpoint.to_owned())],
            "{variables:?}"
        );
    }
}
