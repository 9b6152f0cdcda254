//! The Connect clusters in `--url`: one URL, or `NAME=URL` for each of several.

use reqwest::Url;
use terminal::exit::Failure;

pub(super) const DEFAULT_URL: &str = "http://localhost:8083";
const DEFAULT_PORT: u16 = 8083;

/// A group of workers, which one URL reaches.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) name: String,
    pub(super) url: Url,
}

impl Cluster {
    /// Parses a comma-separated list. The result has at least one cluster.
    pub(super) fn parse_all(list: &str) -> Result<Vec<Cluster>, Failure> {
        let mut clusters: Vec<Cluster> = Vec::new();
        for item in list.split(',') {
            let cluster = Cluster::parse(item.trim()).ok_or_else(|| {
                Failure::usage(format!("--url must look like {DEFAULT_URL} or NAME=URL,NAME=URL, without a password"))
            })?;
            if clusters.iter().any(|other| other.name == cluster.name) {
                return Err(Failure::usage(format!("--url has {} twice", cluster.name)));
            }
            clusters.push(cluster);
        }
        Ok(clusters)
    }

    /// `NAME=HOST` has Connect's default port. A cluster without a name is called by its address.
    /// `None` if the URL is invalid or has a password.
    fn parse(item: &str) -> Option<Cluster> {
        // An equals sign after a slash or a colon is part of a URL, and ends no name.
        let named = item.split_once('=').filter(|(name, _)| !name.is_empty() && !name.contains(['/', ':']));
        let address = named.map_or(item, |(_, address)| address);
        let url = match address {
            _ if address.contains("://") => address.to_owned(),
            _ if named.is_some() && !address.contains([':', '/']) => format!("http://{address}:{DEFAULT_PORT}"),
            _ => format!("http://{address}"),
        };
        let url = Url::parse(&url).ok().filter(|url| ["http", "https"].contains(&url.scheme()))?;
        let name = named.map_or_else(|| url.authority(), |(name, _)| name).to_owned();
        url.password().is_none().then_some(Cluster { name, url })
    }
}

pub(super) fn names<'a>(clusters: impl IntoIterator<Item = &'a Cluster>) -> String {
    clusters.into_iter().map(|cluster| cluster.name.as_str()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_have_names_and_a_default_port() {
        let clusters = Cluster::parse_all("a=one, b=https://two/x,three:1").unwrap();
        assert_eq!(names(&clusters), "a, b, three:1");
        let urls: Vec<&str> = clusters.iter().map(|cluster| cluster.url.as_str()).collect();
        assert_eq!(urls, ["http://one:8083/", "https://two/x", "http://three:1/"]);
        for wrong in ["", "a=one,a=two", "ftp://one", "a=http://user:secret@one"] {
            assert!(Cluster::parse_all(wrong).is_err(), "{wrong}");
        }
    }
}
