//! The configuration file.

use std::fs::File;
use std::io::{self, Read as _};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use cryptoki_sys::CKR_GENERAL_ERROR;
use serde::Deserialize;
use twinkeep_files::input;
use zeroize::Zeroizing;

use crate::{Result, explain};

const VARIABLE: &str = "TWINKEEP_PKCS11_CONFIG";
const DEFAULT_PATH: &str = "/etc/twinkeep/pkcs11.toml";
const FILE_BYTES_MAX: usize = 64 << 10;
const TOKEN_LABEL_BYTES_MAX: usize = 32;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    pub(crate) socket: PathBuf,
    #[serde(rename = "instance")]
    pub(crate) instances: Vec<Instance>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Instance {
    pub(crate) name: String,
    label: Option<String>,
    /// The objects' labels. Without them, the instance's keys are listed.
    pub(crate) keys: Option<Vec<String>>,
    pub(crate) token_file: Option<PathBuf>,
}

impl Instance {
    pub(crate) fn label(&self) -> &str {
        self.label.as_deref().unwrap_or(&self.name)
    }

    pub(crate) fn shows(&self, label: &str) -> bool {
        self.keys.as_ref().is_none_or(|keys| keys.iter().any(|key| key == label))
    }
}

impl Config {
    pub(crate) fn load(trusts_environment: bool) -> Result<Self> {
        let named =
            std::env::var_os(VARIABLE).filter(|path| trusts_environment && !path.is_empty());
        let path = named.as_ref().map_or(Path::new(DEFAULT_PATH), Path::new);
        // p11-kit loads the module into many programs that have no use for it.
        if named.is_none() && !path.exists() {
            return Ok(Self::default());
        }
        Self::read(path)
            .map_err(|why| explain(CKR_GENERAL_ERROR, format!("{}: {why}", path.display())))
    }

    fn read(path: &Path) -> io::Result<Self> {
        let mut config = Self::parse(&read_file(path)?).map_err(io::Error::other)?;
        // A daemon changes its working directory later.
        let directory = std::path::absolute(path)?.with_file_name("");
        let files = config.instances.iter_mut().filter_map(|one| one.token_file.as_mut());
        files.chain([&mut config.socket]).for_each(|path| *path = directory.join(&path));
        Ok(config)
    }

    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = input::decode_secret(bytes).map_err(|error| error.to_string())?;
        let text = text.as_bytes();
        let mut config: Self = toml::from_slice(text).map_err(|error| {
            // The error's own text quotes the line, which may be a misplaced token.
            let before = text.iter().take(error.span().map_or(0, |span| span.start));
            format!(
                "line {}: {}",
                before.filter(|byte| **byte == b'\n').count() + 1,
                error.message()
            )
        })?;
        for (index, label) in config.instances.iter().map(Instance::label).enumerate() {
            let is_taken = config.instances[..index].iter().any(|other| other.label() == label);
            if is_taken || !(1..=TOKEN_LABEL_BYTES_MAX).contains(&label.len()) {
                return Err(format!("instance `{label}`: set a unique `label` of 1 to 32 bytes"));
            }
        }
        for key in config.instances.iter_mut().flat_map(|one| &mut one.keys).flatten() {
            *key = key.strip_prefix("alias/").unwrap_or(key).to_owned();
            split_label(key)
                .ok_or_else(|| format!("keys: `{key}` is not ALIAS or ALIAS@VERSION"))?;
        }
        Ok(config)
    }
}

/// Returns the alias of an object's label, and the key version; 0 for the primary version.
pub(crate) fn split_label(label: &str) -> Option<(&str, u32)> {
    let (alias, version) = match label.split_once('@') {
        Some((alias, version)) => (alias, version.parse::<NonZeroU32>().ok()?.get()),
        None => (label, 0),
    };
    let is_alias = (1..=255).contains(&alias.len())
        && alias.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte));
    is_alias.then_some((alias, version))
}

pub(crate) fn read_file(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    let file = File::open(path)?;
    let limit = FILE_BYTES_MAX as u64 + 1;
    let mut bytes = Zeroizing::new(Vec::with_capacity(file.metadata()?.len().min(limit) as usize));
    if file.take(limit).read_to_end(&mut bytes)? > FILE_BYTES_MAX {
        return Err(io::Error::other("the file is over the limit of 64 KiB"));
    }
    Ok(bytes)
}
