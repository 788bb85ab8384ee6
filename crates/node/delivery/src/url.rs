//! How a bucket is written.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use url::Url;

const URL_BYTES_MAX: usize = 1024;
const PREFIX_BYTES_MAX: usize = 256;

/// A bucket or a directory. Two that mean the same are written the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BucketUrl {
    /// `file:///DIRECTORY`.
    Directory(PathBuf),
    /// `s3://` or `oss://`.
    Remote(Remote),
}

/// A bucket that speaks S3.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    pub(crate) is_oss: bool,
    pub(crate) bucket: String,
    /// Without a slash at either end.
    pub(crate) prefix: String,
    pub(crate) region: String,
    /// Scheme, host and port; `None` for the provider's own.
    endpoint: Option<String>,
    /// Whether the bucket is part of the host name.
    pub(crate) is_virtual: bool,
    /// Whether the endpoint is the bucket's own host name, such as a custom domain. Implies
    /// `is_virtual`.
    is_cname: bool,
}

/// Why a text is no [`BucketUrl`]. It never repeats the text, which may hold a secret by mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidUrl(&'static str);

const FORMS: InvalidUrl = InvalidUrl(
    "expected s3://BUCKET/PREFIX?region=REGION, oss://BUCKET/PREFIX?region=REGION or \
     file:///DIRECTORY",
);

impl Remote {
    /// Returns the URL that requests go to, without the bucket's name in the path.
    pub fn endpoint(&self) -> String {
        let Self { region, bucket, .. } = self;
        let own = || match self.is_oss {
            true => format!("https://s3.oss-{region}.aliyuncs.com"),
            false if region.starts_with("cn-") => format!("https://s3.{region}.amazonaws.com.cn"),
            false => format!("https://s3.{region}.amazonaws.com"),
        };
        let endpoint = self.endpoint.clone().unwrap_or_else(own);
        if self.is_virtual && !self.is_cname {
            endpoint.replacen("://", &format!("://{bucket}."), 1)
        } else {
            endpoint
        }
    }

    fn parse(url: &Url) -> Result<Self, InvalidUrl> {
        let is_oss = url.scheme() == "oss";
        let bucket = url.host_str().unwrap_or_default().to_owned();
        let is_end = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        let is_name = bucket.chars().all(|c| is_end(c) || "-.".contains(c))
            && bucket.starts_with(is_end)
            && bucket.ends_with(is_end);
        if !(3..=63).contains(&bucket.len()) || !is_name || url.port().is_some() {
            return Err(InvalidUrl(
                "a bucket's name has 3 to 63 characters from a-z, 0-9, `-` and `.`; give a server \
                 as ?endpoint=https://HOST:PORT",
            ));
        }
        let prefix = url.path().trim_matches('/').to_owned();
        let is_part = |part: &str| {
            !part.is_empty()
                && part.chars().all(|c| c.is_ascii_alphanumeric() || "-_.=".contains(c))
        };
        if prefix.len() > PREFIX_BYTES_MAX || !(prefix.is_empty() || prefix.split('/').all(is_part))
        {
            return Err(InvalidUrl(
                "the prefix has at most 256 letters, digits, `-`, `_`, `.`, `=` and single `/`",
            ));
        }
        let (mut region, mut endpoint, mut addressing) = (None, None, None);
        for (name, value) in url.query_pairs() {
            let field = match &*name {
                "region" => &mut region,
                "endpoint" => &mut endpoint,
                "addressing" => &mut addressing,
                _ => return Err(InvalidUrl("the parameters are region, endpoint and addressing")),
            };
            if field.replace(value).is_some() {
                return Err(InvalidUrl("a parameter is given twice"));
            }
        }
        let is_cname = addressing.as_deref() == Some("cname");
        let mut endpoint = endpoint.map(|text| origin(&text)).transpose()?;
        // The check for overlaps would take the host for another server than the provider's.
        if is_cname && endpoint.as_deref().is_some_and(is_provider) {
            return Err(InvalidUrl(
                "addressing=cname is for a custom domain; for Amazon S3's or OSS's own host \
                 names, leave it out and give the region's endpoint",
            ));
        }
        if is_oss && !is_cname {
            endpoint = endpoint.map(|endpoint| without_oss_bucket(endpoint, &bucket));
        }
        let region = match region {
            Some(region) => region.to_ascii_lowercase().trim_start_matches("oss-").to_owned(),
            None if endpoint.is_some() && !is_oss => "us-east-1".to_owned(),
            None => {
                return Err(InvalidUrl("add the bucket's region, such as ?region=eu-central-1"));
            }
        };
        if !(1..=64).contains(&region.len()) || !region.chars().all(|c| is_end(c) || c == '-') {
            return Err(InvalidUrl("a region has 1 to 64 characters from a-z, 0-9 and `-`"));
        }
        let is_virtual = match addressing.as_deref() {
            // A dot in the name would not match the provider's wildcard certificate.
            None => is_oss || (endpoint.is_none() && !bucket.contains('.')),
            Some("virtual") => true,
            Some("cname") if endpoint.is_some() => true,
            Some("path") if !is_oss => false,
            Some(_) => {
                return Err(InvalidUrl(
                    "addressing is `virtual`, `path` (not on OSS), or `cname` with an endpoint \
                     that is the bucket's own domain",
                ));
            }
        };
        let remote = Self { is_oss, bucket, prefix, region, endpoint, is_virtual, is_cname };
        origin(&remote.endpoint())
            .map_err(|_| InvalidUrl("virtual addressing needs an endpoint with a host name"))?;
        Ok(remote)
    }
}

/// Tells whether an endpoint is in a domain of Amazon Web Services or Alibaba Cloud.
fn is_provider(endpoint: &str) -> bool {
    let url = Url::parse(endpoint).ok();
    let host = url.as_ref().and_then(Url::host_str).unwrap_or_default().trim_end_matches('.');
    [".amazonaws.com", ".amazonaws.com.cn", ".aliyuncs.com"].iter().any(|end| host.ends_with(*end))
}

/// Turns a bucket's domain name, as the OSS console shows it, into the region's endpoint.
fn without_oss_bucket(endpoint: String, bucket: &str) -> String {
    let regional = endpoint.split_once(&format!("://{bucket}.")).filter(|(_, host)| {
        host.trim_start_matches("s3.").starts_with("oss-") && host.ends_with(".aliyuncs.com")
    });
    regional.map(|(scheme, host)| format!("{scheme}://{host}")).unwrap_or(endpoint)
}

/// Returns scheme, host and port of an endpoint that has nothing else.
fn origin(text: &str) -> Result<String, InvalidUrl> {
    let is_plain =
        |origin: &String| origin.chars().all(|c| c.is_ascii_alphanumeric() || "-.:/[]".contains(c));
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let origin = url.and_then(|url| {
        Some(url.origin().ascii_serialization())
            .filter(|origin| url.as_str() == format!("{origin}/"))
    });
    origin.filter(is_plain).ok_or(InvalidUrl(
        "the endpoint is written https://HOST or https://HOST:PORT, without a path",
    ))
}

impl FromStr for BucketUrl {
    type Err = InvalidUrl;

    fn from_str(text: &str) -> Result<Self, InvalidUrl> {
        if text.len() > URL_BYTES_MAX {
            return Err(InvalidUrl("the URL has more than 1024 bytes"));
        }
        let url = Url::parse(text).map_err(|_| FORMS)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(InvalidUrl(
                "the URL must not hold a credential; give the access key separately",
            ));
        }
        let parsed = match url.scheme() {
            _ if url.fragment().is_some() => return Err(FORMS),
            "s3" | "oss" => Self::Remote(Remote::parse(&url)?),
            "file" if url.query().is_none() => {
                let relative = InvalidUrl(
                    "a directory is written file:// and an absolute path, such as \
                     file:///mnt/audit",
                );
                let path: PathBuf =
                    url.to_file_path().map_err(|()| relative)?.components().collect();
                let is_plain = path.to_str().is_some_and(|text| {
                    !text.contains(|c: char| c.is_control() || "\\:|".contains(c))
                        && !text.split('/').any(|part| part == "..")
                });
                Self::Directory(is_plain.then_some(path).ok_or(InvalidUrl(
                    "the path holds `..`, `:`, `|`, a backslash or a control character",
                ))?)
            }
            _ => return Err(FORMS),
        };
        // The canonical form is stored, and parsed again.
        if parsed.to_string().len() > URL_BYTES_MAX {
            Err(InvalidUrl("the URL has more than 1024 bytes"))
        } else {
            Ok(parsed)
        }
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => match Url::from_file_path(path) {
                Ok(url) => url.fmt(f),
                Err(()) => path.display().fmt(f),
            },
            Self::Remote(Remote {
                is_oss,
                bucket,
                prefix,
                region,
                endpoint,
                is_virtual,
                is_cname,
            }) => {
                let (scheme, slash) =
                    (if *is_oss { "oss" } else { "s3" }, if prefix.is_empty() { "" } else { "/" });
                write!(f, "{scheme}://{bucket}{slash}{prefix}?region={region}")?;
                endpoint.iter().try_for_each(|endpoint| write!(f, "&endpoint={endpoint}"))?;
                match (*is_virtual, *is_oss || (endpoint.is_none() && !bucket.contains('.'))) {
                    _ if *is_cname => f.write_str("&addressing=cname"),
                    (true, false) => f.write_str("&addressing=virtual"),
                    (false, true) => f.write_str("&addressing=path"),
                    _ => Ok(()),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn urls_lead_to_their_endpoints() {
        for (text, endpoint) in [
            ("s3://logs/kms/?region=eu-west-1", "https://logs.s3.eu-west-1.amazonaws.com"),
            ("S3://my.logs?region=EU-west-1", "https://s3.eu-west-1.amazonaws.com"),
            (
                " oss://logs?region=oss-cn-hangzhou\r\n",
                "https://logs.s3.oss-cn-hangzhou.aliyuncs.com",
            ),
            (
                "oss://logs?region=cn-hangzhou\
                 &endpoint=https://oss-cn-hangzhou-internal.aliyuncs.com",
                "https://logs.oss-cn-hangzhou-internal.aliyuncs.com",
            ),
            ("s3://logs?endpoint=http://127.0.0.1:9000/", "http://127.0.0.1:9000"),
        ] {
            let Ok(BucketUrl::Remote(remote)) = text.parse() else { panic!("{text}") };
            assert_eq!(remote.endpoint(), endpoint);
        }
        assert_eq!(
            "file:///mnt/a b//c/../d/".parse(),
            Ok(BucketUrl::Directory("/mnt/a b/d".into()))
        );
    }

    #[test]
    fn wrong_urls_say_why_and_repeat_nothing() {
        for (text, word) in [
            ("/mnt/audit", "expected"),
            ("file://relative/path", "absolute"),
            ("file:///a/%2e%2e%2fb", ".."),
            ("s3://logs", "region"),
            ("s3://id:hunter2@logs?region=r", "credential"),
            ("s3://logs?region=r&secret=hunter2", "parameters"),
            ("s3://logs?endpoint=https://id:hunter2@host", "endpoint"),
            ("s3://logs?endpoint=https://host/path", "endpoint"),
            ("oss://logs?region=r&addressing=cname", "with an endpoint"),
            ("s3://logs?endpoint=https://logs.s3.amazonaws.com&addressing=cname", "custom domain"),
            ("s3://any/logs?endpoint=https://S3.amazonaws.com.&addressing=cname", "custom domain"),
            (
                "oss://logs?region=r&endpoint=https://logs.oss-r.aliyuncs.com&addressing=cname",
                "custom domain",
            ),
            ("s3://logs?region=evil.example/", "region"),
            ("s3://logs?endpoint=http://127.0.0.1&addressing=virtual", "host name"),
        ] {
            let error = text.parse::<BucketUrl>().unwrap_err().to_string();
            assert!(error.contains(word) && !error.contains("hunter2"), "{text}: {error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 2000,
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..Default::default()
        })]

        #[test]
        fn canonical_form_parses_to_the_same_bucket(
            text in "(file:///[a-c/. %2é#]{0,12}\
                |(s3|oss)://lo[a.]s[a/.=]{0,6}\\?region=[ab-]{1,4}\
                (&endpoint=https?://[ah1.:]{1,6})?(&addressing=(path|virtual|cname))?)"
        ) {
            if let Ok(url) = text.parse::<BucketUrl>() {
                prop_assert_eq!(url.to_string().parse(), Ok(url));
            }
        }
    }
}
