//! Runs the requests of one `[[kmip.client]]`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use twinkeep_client::Client;
use twinkeep_kmip::id::Id;
use twinkeep_kmip::message::{self, BatchItem, Request, Version};
use twinkeep_kmip::object::{Object, template};
use twinkeep_kmip::spec::{Operation, Reason, Tag};
use twinkeep_kmip::ttlv::{Encoded, Fields};
use twinkeep_kmip::{Error, Result, cipher, discovery};

use super::budget::Budget;
use super::config::ClientConfig;
use super::folder::Folder;
use super::pin::{Fingerprint, Pin, Pins};
use super::probe::Probe;
use super::store::{Store, not_found};
use super::{Throttle, locate, now_unix};
use crate::check::Check;

pub(super) const CONNECTIONS_MAX: usize = 256;

pub(super) struct Caller {
    pub(super) name: String,
    pub(super) client: Client,
    pins: Mutex<Pins>,
    pub(super) connections: Semaphore,
    pub(super) budget: Budget,
    /// Counts by operation and outcome.
    pub(super) counts: Mutex<BTreeMap<(Option<Operation>, &'static str), u64>>,
    pub(super) check: Check,
    pub(super) probe: Probe,
    store: Store,
    warnings: Throttle,
}

impl Caller {
    pub(super) fn new(config: &ClientConfig, client: &Client, budget: Budget) -> Self {
        Self {
            name: config.name.clone(),
            client: client.clone(),
            pins: Mutex::default(),
            connections: Semaphore::new(CONNECTIONS_MAX),
            counts: Mutex::default(),
            check: Check::default(),
            probe: Probe::new(config, client),
            store: Store { folder: Folder::new(config, client), scans: Arc::clone(&budget.scans) },
            budget,
            warnings: Throttle::default(),
        }
    }

    pub(super) fn pins(&self) -> Vec<Arc<Pin>> {
        self.pins.lock().all.clone()
    }

    pub(super) fn pin(&self, fingerprint: &Fingerprint) -> Option<Arc<Pin>> {
        self.pins.lock().all.iter().find(|pin| pin.fingerprint == *fingerprint).cloned()
    }

    /// Replaces the pins, and closes the connections of those that are gone.
    pub(super) fn set_pins(&self, new: Pins) {
        let (client, mut pins) = (&self.name, self.pins.lock());
        for error in &new.problems {
            tracing::error!(client, error, "cannot pin a certificate; fix it and send SIGHUP");
        }
        for old in pins.all.iter().filter(|old| !new.all.iter().any(|new| Arc::ptr_eq(old, new))) {
            old.removed.cancel();
            tracing::info!(client, fingerprint = old.fingerprint.0, "removed a pinned certificate");
        }
        *pins = new;
    }

    /// Tells whether the client's token file, login or a certificate file cannot be used.
    pub(super) fn has_failing_credential(&self) -> bool {
        self.client.activity().credential_problem.is_some() || !self.pins.lock().problems.is_empty()
    }

    /// Tells whether the client could connect and get its objects.
    pub(super) fn is_ready(&self) -> bool {
        self.check.passes() && self.pins().iter().any(|pin| pin.left_s() != Some(0))
    }

    /// Checks an idle client too, because many storage systems call only when they boot.
    pub(super) async fn keep_checking(&self) -> Infallible {
        let attempt = || async {
            self.probe.run().await.inspect_err(|error| {
                let error = format!("{error:#}");
                tracing::warn!(client = self.name, error, "cannot read kmip.client.folder");
            })
        };
        self.check.repeat(attempt).await
    }

    pub(super) fn reject(&self, version: Option<Version>, error: &Error) -> Encoded {
        self.record(None, Some(error));
        message::rejection(version, now_unix(), error)
    }

    /// Returns the response to a request.
    pub(super) async fn run_batch(&self, request: &Request<'_>) -> Encoded {
        let (mut results, mut placeholder) = (Vec::new(), None);
        for item in &request.items {
            let result = Box::pin(self.run(item, request.version, &mut placeholder)).await;
            let result = result.map(|payload| item.success(payload));
            let result = result.and_then(|done| request.check_size(&results, &done).map(|()| done));
            self.record(item.operation().ok(), result.as_ref().err());
            let has_failed = result.is_err();
            results.push(result.unwrap_or_else(|error| item.failure(&error)));
            if has_failed && !request.continues {
                break;
            }
        }
        message::response(request.version, now_unix(), results)
    }

    /// Runs one operation. `placeholder` is the id for the batch's later items that name no object.
    async fn run(
        &self,
        item: &BatchItem<'_>,
        version: Version,
        placeholder: &mut Option<Id>,
    ) -> Result<Encoded> {
        use Operation::*;
        // Cleared first: after a failed Create or Locate, a Destroy must not reach an earlier
        // object.
        let earlier = *placeholder;
        if matches!(
            item.operation(),
            Ok(Create | Register | ReKey | Locate | Operation::Check) | Err(_)
        ) {
            *placeholder = None;
        }
        let (operation, payload, store) = (item.operation()?, item.payload, &self.store);
        let text = match operation {
            Query => return discovery::query(payload, version).map(Encoded::from_iter),
            DiscoverVersions => return discovery::versions(payload).map(Encoded::from_iter),
            Locate => return self.locate(payload, version, placeholder).await,
            Create | Register => return self.create(operation, payload, placeholder).await,
            _ => payload.optional::<&str>(Tag::UniqueIdentifier)?.map(str::to_owned),
        };
        // The response spells the id as the request does.
        let text = text.or_else(|| earlier.map(|id| id.to_string()));
        let mut text =
            text.ok_or_else(|| Reason::MissingData.error("UniqueIdentifier is missing"))?;
        let id = Id::parse(&text).ok_or_else(not_found)?;
        let fields = match operation {
            Get => return store.get(id).await?.0.get(&text, payload).map(Encoded::from_iter),
            GetAttributes => self.described(id).await?.get_attributes(&text, payload, version)?,
            GetAttributeList => self.described(id).await?.attribute_list(version),
            Encrypt => cipher::encrypt(&store.get(id).await?.0, payload)?,
            Decrypt => cipher::decrypt(&store.get(id).await?.0, payload)?,
            Operation::Check => {
                cipher::check(&store.get(id).await?.0, payload)?;
                *placeholder = earlier;
                Vec::new()
            }
            ReKey => {
                text = placeholder.insert(Box::pin(store.rekey(id, payload)).await?).to_string();
                Vec::new()
            }
            Destroy => store.destroy(id).await.map(|()| Vec::new())?,
            _ => Vec::from_iter(store.change(id, operation, payload).await?),
        };
        Ok([Tag::UniqueIdentifier.is(text.as_str())].into_iter().chain(fields).collect())
    }

    /// Returns an object with only the names that belong to it.
    async fn described(&self, id: Id) -> Result<Object> {
        let (mut object, stamp) = self.store.get(id).await?;
        self.store.remove_lost_names(id, &mut object, &stamp).await?;
        Ok(object)
    }

    async fn create(
        &self,
        operation: Operation,
        payload: Fields<'_>,
        placeholder: &mut Option<Id>,
    ) -> Result<Encoded> {
        let mut templates = Vec::new();
        for name in template::names(payload)? {
            let missing =
                || Reason::ItemNotFound.error(format!("no template has the name {name:?}"));
            templates.push(self.store.holder(name).await?.ok_or_else(missing)?.1);
        }
        let generates = operation == Operation::Create;
        let build = if generates { Object::create } else { Object::register };
        let object = build(Fields(&template::expand(payload, templates)?), now_unix())?;
        let id = placeholder.insert(self.store.create(&object).await?).to_string();
        let kind = generates.then(|| Tag::ObjectType.is(object.object_type()));
        Ok(kind.into_iter().chain([Tag::UniqueIdentifier.is(id.as_str())]).collect())
    }

    async fn locate(
        &self,
        payload: Fields<'_>,
        version: Version,
        placeholder: &mut Option<Id>,
    ) -> Result<Encoded> {
        // Offset Items belongs to KMIP 1.3, but Percona sends it in 1.0 and pages until it gets
        // nothing.
        let offset = payload.count(Tag::OffsetItems)?.unwrap_or(0);
        let max = payload.count(Tag::MaximumItems)?.filter(|max| *max > 0).unwrap_or(usize::MAX);
        let ids = locate::matching(&self.store, payload).await?;
        let total = (version >= Version(3)).then(|| Tag::LocatedItems.is(ids.len() as i32));
        let page = ids.iter().skip(offset).take(max);
        if page.len() == 1 {
            *placeholder = Some(ids[offset]);
        }
        let page = page.map(|id| Tag::UniqueIdentifier.is(id.to_string().as_str()));
        Ok(total.into_iter().chain(page).collect())
    }

    /// Counts a result. Failures are also logged, because appliances rarely show their message.
    fn record(&self, operation: Option<Operation>, error: Option<&Error>) {
        let outcome = match error.map(|error| error.reason) {
            None => "ok",
            Some(Reason::GeneralFailure | Reason::AuthenticationNotSuccessful) => "error",
            Some(_) => "refused",
        };
        *self.counts.lock().entry((operation, outcome)).or_default() += 1;
        if outcome == "error" || error.is_some_and(|error| error.reason == Reason::PermissionDenied)
        {
            self.check.call_failed();
        }
        if let Some(error) = error.filter(|_| self.warnings.allows()) {
            let (operation, error) = (label(operation), format!("{:.500}", error.message));
            tracing::warn!(client = self.name, operation, error, "a KMIP operation failed");
        }
    }
}

pub(super) fn label(operation: Option<Operation>) -> String {
    operation.map_or_else(|| "other".to_owned(), |operation| format!("{operation:?}"))
}
