//! Finds objects. A search asks the cluster which key version each label refers to now.
//! An id that no such version has is looked up by [`issued`].

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use cryptoki_sys::*;
use serde::Deserialize;
use serde_json::json;

use crate::agent::Agent;
use crate::config::{Instance, split_label};
use crate::object::{Kind, Object, PublicKey, Template};
use crate::state::{Slot, with_session};
use crate::{Result, ensure, explain, issued, login};

/// Limits of an instance without `keys`. A search makes one call for each page and label.
pub(crate) const PAGES_MAX: usize = 100;
const LABELS_MAX: usize = 256;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Page {
    pub(crate) keys: Vec<Listed>,
    pub(crate) next_page_token: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Listed {
    pub(crate) key_id: String,
    spec: String,
    usage: String,
    pub(crate) aliases: Vec<String>,
    pub(crate) former_aliases: Vec<String>,
    pub(crate) primary_version: Option<Version>,
}

#[derive(Deserialize)]
pub(crate) struct Version {
    pub(crate) number: u32,
}

impl Listed {
    pub(crate) fn is_usable(&self) -> bool {
        Kind::of(&self.spec, &self.usage).is_some()
    }
}

pub(crate) fn begin(session: CK_SESSION_HANDLE, template: &Template<'_>) -> Result<()> {
    let instance = with_session(session, |session, slot| {
        ensure(session.found.is_none(), CKR_OPERATION_ACTIVE)?;
        session.found = find_locally(slot, template);
        Ok(session.found.is_none().then(|| Arc::clone(&slot.instance)))
    })?;
    let Some(instance) = instance else { return Ok(()) };
    let (agent, mut objects, mut current) = (login::agent(session)?, Vec::new(), Vec::new());
    for label in labels(&agent, &instance, template)? {
        let Some((alias, version)) = split_label(&label) else { continue };
        let name = format!("{}/alias/{alias}", instance.name);
        if let Some((key, found)) = fetch(&agent, &name, version, &label)? {
            objects.extend(found);
            current.push((alias.to_owned(), key));
        }
    }
    if let Some(id) = value(template, CKA_ID)
        && objects.iter().all(|object| object.attribute(CKA_ID) != Ok(id))
        && let Some((key_id, version, label)) = issued::find(&agent, &instance, id, &current)?
        && let Some((_, found)) = fetch(&agent, &key_id, version, &label)?
    {
        objects.extend(found);
    }
    with_session(session, |session, slot| {
        // All are kept: a program that finds a certificate looks for its key next.
        let found = objects
            .into_iter()
            .filter_map(|object| object.matches(template).then_some(slot.insert(object)));
        session.found = Some(found.collect());
        Ok(())
    })
}

pub(crate) fn next(session: CK_SESSION_HANDLE, count_max: usize) -> Result<Vec<CK_OBJECT_HANDLE>> {
    with_session(session, |session, _| {
        let found = session.found.as_mut().ok_or(CKR_OPERATION_NOT_INITIALIZED)?;
        Ok(found.drain(..count_max.min(found.len())).collect())
    })
}

pub(crate) fn end(session: CK_SESSION_HANDLE) -> Result<()> {
    with_session(session, |session, _| {
        session.found.take().map(drop).ok_or(CKR_OPERATION_NOT_INITIALIZED)
    })
}

/// Returns the result if it needs no call. A known key is found by its id even after its label has
/// moved on, which is how a new nginx worker finds its master's key.
fn find_locally(slot: &Slot, template: &Template<'_>) -> Option<VecDeque<CK_OBJECT_HANDLE>> {
    if !slot.has_credential() {
        return Some(VecDeque::new());
    }
    match CK_OBJECT_CLASS::from_ne_bytes(value(template, CKA_CLASS)?.try_into().ok()?) {
        CKO_PRIVATE_KEY | CKO_PUBLIC_KEY => {
            value(template, CKA_ID)?;
            let (handle, _) = (1..).zip(&slot.objects).find(|(_, one)| one.matches(template))?;
            Some([handle].into())
        }
        CKO_CERTIFICATE => None,
        _ => Some(VecDeque::new()),
    }
}

fn value<'a>(template: &Template<'a>, name: CK_ATTRIBUTE_TYPE) -> Option<&'a [u8]> {
    template.iter().find(|attribute| attribute.0 == name).map(|attribute| attribute.1)
}

/// Returns the labels of the keys whose objects may match.
fn labels(agent: &Agent, instance: &Instance, template: &Template<'_>) -> Result<BTreeSet<String>> {
    let Some(wanted) = value(template, CKA_LABEL) else {
        return match &instance.keys {
            Some(keys) => Ok(keys.iter().cloned().collect()),
            None => list(agent, &instance.name),
        };
    };
    // An issuer's label is `LABEL issuer N`.
    let label = str::from_utf8(wanted).unwrap_or_default().split(' ').next().map(str::to_owned);
    Ok(label.into_iter().filter(|label| instance.shows(label)).collect())
}

fn list(agent: &Agent, instance: &str) -> Result<BTreeSet<String>> {
    let (mut labels, mut token) = (BTreeSet::new(), String::new());
    let subject = format!("{instance} (set `keys` in the configuration to avoid listing)");
    for _ in 0..PAGES_MAX {
        let request =
            json!({"instanceId": instance, "state": "KEY_STATE_ENABLED", "pageToken": token});
        let page: Page = agent.call("ListKeys", &subject, &request)?;
        let usable = page.keys.iter().filter(|key| key.is_usable());
        let aliases = usable.flat_map(|key| &key.aliases);
        labels.extend(aliases.filter_map(|alias| alias.strip_prefix("alias/")).map(str::to_owned));
        token = page.next_page_token;
        if labels.len() > LABELS_MAX {
            break;
        } else if token.is_empty() {
            return Ok(labels);
        }
    }
    Err(explain(CKR_FUNCTION_FAILED, format!("too many keys in {subject}")))
}

/// A key that cannot be used is logged and has no objects, so that it does not hide the others.
fn fetch(
    agent: &Agent,
    name: &str,
    version: u32,
    label: &str,
) -> Result<Option<(PublicKey, Vec<Object>)>> {
    let request = json!({"keyId": name, "keyVersion": version, "includeCertificate": true});
    let found = agent.call("GetPublicKey", name, &request).and_then(|key: PublicKey| {
        let objects = key.objects(label).ok_or_else(|| {
            let cause = format!("{name} is not an RSA key or an ECDSA or Ed25519 signing key");
            explain(CKR_FUNCTION_FAILED, cause)
        })?;
        Ok(Some((key, objects)))
    });
    match found {
        Err(CKR_FUNCTION_REJECTED | CKR_FUNCTION_FAILED) => Ok(None),
        result => result,
    }
}
