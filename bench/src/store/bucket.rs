//! An S3 server in memory with fixed delays. It verifies nothing, so that it leaves the CPU to the brokers.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

pub const URL: &str = "s3://bench";
const PUT_DELAY: Duration = Duration::from_millis(100);
const GET_DELAY: Duration = Duration::from_millis(50);

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Bytes>,
    /// The parts of each unfinished upload.
    uploads: BTreeMap<String, BTreeMap<u32, Bytes>>,
    puts: u32,
    gets: u32,
}

/// Dropping it frees the objects.
pub struct Bucket {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Bucket {
    pub fn start() -> io::Result<Bucket> {
        Bucket::with_delays(PUT_DELAY, GET_DELAY)
    }

    /// A bucket with these delays for writes and for other requests.
    pub fn with_delays(put_delay: Duration, get_delay: Duration) -> io::Result<Bucket> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let bucket = Bucket { address: listener.local_addr()?, state: Arc::default() };
        let state = Arc::downgrade(&bucket.state);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let state = state.clone();
                thread::spawn(move || serve(stream, &state, put_delay, get_delay));
            }
        });
        Ok(bucket)
    }

    /// The lines of `server.properties` that select it.
    pub fn settings(&self) -> String {
        format!(
            "vltava.store.url={URL}\nvltava.store.endpoint=http://{}\nvltava.store.access.key.id=bench\n\
             vltava.store.secret.access.key=unchecked\n",
            self.address
        )
    }

    /// The numbers of writes and of other requests since the last call.
    pub fn take_counts(&self) -> (f64, f64) {
        let mut state = self.state.lock();
        (std::mem::take(&mut state.puts).into(), std::mem::take(&mut state.gets).into())
    }
}

struct Request {
    method: String,
    name: String,
    /// The headers and the query's parameters.
    fields: BTreeMap<String, String>,
    body: Bytes,
}

/// The status, further headers and the body.
type Response = (u16, String, Bytes);

fn serve(
    mut stream: TcpStream,
    state: &Weak<Mutex<State>>,
    put_delay: Duration,
    get_delay: Duration,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut input = BufReader::new(stream.try_clone()?);
    while let (Some(request), Some(state)) = (read_request(&mut input), state.upgrade()) {
        let is_write = matches!(request.method.as_str(), "PUT" | "POST");
        thread::sleep(if is_write { put_delay } else { get_delay });
        let (status, headers, body) = {
            let mut state = state.lock();
            *(if is_write { &mut state.puts } else { &mut state.gets }) += 1;
            state.respond(&request)
        };
        let common = "etag: 1\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT";
        let head = format!("HTTP/1.1 {status} -\r\n{common}\r\n{headers}content-length: {}\r\n\r\n", body.len());
        stream.write_all(head.as_bytes())?;
        if request.method != "HEAD" {
            stream.write_all(&body)?;
        }
    }
    Ok(())
}

fn read_request(input: &mut BufReader<TcpStream>) -> Option<Request> {
    let lines: Vec<String> = input.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let mut words = lines.first()?.split(' ');
    let (method, target) = (words.next()?.to_owned(), words.next()?.replace("%2F", "/"));
    let (path, query) = target.split_once('?').unwrap_or((&target, ""));
    let parameters = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let fields = lines.iter().filter_map(|line| line.split_once(": ")).chain(parameters);
    let fields: BTreeMap<_, _> = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let mut body = vec![0; fields.get("content-length").map_or(Some(0), |length| length.parse().ok())?];
    input.read_exact(&mut body).ok()?;
    let name = path.splitn(3, '/').nth(2).unwrap_or_default().to_owned();
    Some(Request { method, name, fields, body: body.into() })
}

impl State {
    fn respond(&mut self, request: &Request) -> Response {
        let (name, field) = (&request.name, |name: &str| request.fields.get(name).map(String::as_str));
        match (request.method.as_str(), field("uploadId").is_some()) {
            ("GET", _) if name.is_empty() => return self.list(field("prefix").unwrap_or(""), field("delimiter")),
            ("GET" | "HEAD", _) => return self.get(name, field("range")),
            ("PUT", false) if field("if-none-match").is_some() && self.objects.contains_key(name) => {
                return xml(412, "<Code>PreconditionFailed</Code>");
            }
            ("PUT", false) => drop(self.objects.insert(name.clone(), request.body.clone())),
            ("POST", false) => return xml(200, "<UploadId>1</UploadId>"),
            ("PUT", true) => {
                let number = field("partNumber").and_then(|number| number.parse().ok()).unwrap_or(0);
                self.uploads.entry(name.clone()).or_default().insert(number, request.body.clone());
            }
            ("POST", true) => {
                let parts: Vec<Bytes> = self.uploads.remove(name).unwrap_or_default().into_values().collect();
                self.objects.insert(name.clone(), parts.concat().into());
                return xml(200, "<ETag>1</ETag>");
            }
            (_, true) => drop(self.uploads.remove(name)),
            (_, false) => drop(self.objects.remove(name)),
        }
        (200, String::new(), Bytes::new())
    }

    fn get(&self, name: &str, range: Option<&str>) -> Response {
        let Some(object) = self.objects.get(name) else { return xml(404, "<Code>NoSuchKey</Code>") };
        let bounds = range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'));
        match bounds.map(|(first, last)| (first.parse::<usize>(), last.parse::<usize>())) {
            None => (200, String::new(), object.clone()),
            Some((Ok(first), Ok(last))) if first <= last && last < object.len() => {
                (206, format!("content-range: bytes {first}-{last}/{}\r\n", object.len()), object.slice(first..=last))
            }
            Some(_) => xml(416, "<Code>InvalidRange</Code>"),
        }
    }

    fn list(&self, prefix: &str, delimiter: Option<&str>) -> Response {
        let entry = |(name, object): (&String, &Bytes)| match delimiter.and(name[prefix.len()..].split_once('/')) {
            Some((directory, _)) => format!("<CommonPrefixes><Prefix>{prefix}{directory}/</Prefix></CommonPrefixes>"),
            None => format!(
                "<Contents><Key>{name}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                object.len()
            ),
        };
        let mut entries: Vec<String> = self.objects.iter().filter(|it| it.0.starts_with(prefix)).map(entry).collect();
        entries.sort_unstable();
        entries.dedup();
        xml(200, &entries.concat())
    }
}

fn xml(status: u16, content: &str) -> Response {
    (status, String::new(), format!("<Result>{content}</Result>").into())
}
