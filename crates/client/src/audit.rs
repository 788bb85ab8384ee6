//! Searching the audit logs of all nodes.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use futures::future::join_all;
use twinkeep_proto::v1;

use crate::client::Client;
use crate::error::Error;
use crate::exchange::Answers;

/// Records this close in time may be attempts of one call, or out of order.
const WINDOW_NS: u64 = 5_000_000_000;
/// Maximum bytes of JSON buffered in the window.
const WINDOW_BYTES_MAX: usize = 32 << 20;
/// A record is compared with at most this many recent calls with the same trace.
const CANDIDATES_MAX: usize = 256;

/// The audit records of one call.
#[derive(Clone, Debug, PartialEq)]
pub struct Group {
    /// The first successful attempt, or else the first attempt.
    pub record: v1::AuditRecord,
    /// Attempts on other nodes with the same trace, caller, operation and resources. Clients choose
    /// the trace, so these may be separate calls.
    pub duplicates: Vec<v1::AuditRecord>,
}

/// Time of the first record, and a serial number.
type GroupId = (u64, u64);

/// Sorts records that are almost in time order, and groups the attempts of one call.
#[derive(Debug, Default)]
pub struct Grouper {
    groups: BTreeMap<GroupId, (Option<String>, Vec<v1::AuditRecord>)>,
    by_call: HashMap<String, VecDeque<GroupId>>,
    /// A bucket holds a record twice if both its instance and the whole cluster deliver there.
    seen: HashSet<(u64, u64, u64)>,
    serial: u64,
    newest_ns: u64,
    bytes: usize,
}

fn call_key(record: &v1::AuditRecord) -> Option<String> {
    // An attempt that ended early has not chosen a key version.
    let keys = record
        .resources
        .iter()
        .filter(|name| name.starts_with("key-"))
        .filter_map(|name| name.split('/').next());
    let v1::AuditRecord { client_trace, caller, operation, instance_id, .. } = record;
    (!client_trace.is_empty()).then(|| {
        format!("{caller} {operation} {instance_id} {} {client_trace}", keys.collect::<String>())
    })
}

impl Grouper {
    /// Adds a record.
    pub fn push(&mut self, record: v1::AuditRecord) {
        if !self.seen.insert((record.node_id, record.sequence, record.time_unix_ns)) {
            return;
        }
        self.newest_ns = self.newest_ns.max(record.time_unix_ns);
        self.bytes += record.json.len();
        let key = call_key(&record);
        let lacks_node =
            |id: &&GroupId| self.groups[*id].1.iter().all(|other| other.node_id != record.node_id);
        let candidates = key.as_ref().and_then(|key| self.by_call.get(key));
        let same = candidates
            .and_then(|ids| ids.range(ids.len().saturating_sub(CANDIDATES_MAX)..).find(lacks_node))
            .copied();
        let id = same.unwrap_or_else(|| {
            self.serial += 1;
            let id = (record.time_unix_ns, self.serial);
            key.iter().for_each(|key| self.by_call.entry(key.clone()).or_default().push_back(id));
            id
        });
        self.groups.entry(id).or_insert((key, Vec::new())).1.push(record);
    }

    /// Returns the oldest group once no further record can join it. Set `is_finished` after the
    /// last record to drain the remaining groups.
    pub fn pop(&mut self, is_finished: bool) -> Option<Group> {
        let first = self.groups.first_entry()?;
        if !is_finished
            && self.bytes <= WINDOW_BYTES_MAX
            && self.newest_ns - first.key().0 <= WINDOW_NS
        {
            return None;
        }
        let (id, (key, mut records)) = first.remove_entry();
        if let Some((ids, key)) =
            key.as_ref().and_then(|key| Some((self.by_call.get_mut(key)?, key)))
        {
            ids.iter().position(|other| *other == id).map(|at| ids.remove(at));
            if ids.is_empty() {
                self.by_call.remove(key);
            }
        }
        for record in &records {
            self.bytes -= record.json.len();
            self.seen.remove(&(record.node_id, record.sequence, record.time_unix_ns));
        }
        let record =
            records.remove(records.iter().position(|record| record.outcome == "OK").unwrap_or(0));
        Some(Group { record, duplicates: records })
    }
}

/// The result of searching one node.
#[derive(Clone, Debug)]
pub struct Searched {
    /// The node.
    pub node: v1::Endpoint,
    /// Why its records are missing or incomplete.
    pub error: Option<Error>,
    /// If the node has deleted older records, the time of its oldest record; otherwise 0.
    pub retained_since_unix_ms: u64,
}

#[derive(Debug)]
struct Source {
    searched: Searched,
    responses: Option<Answers<v1::SearchAuditResponse>>,
    records: VecDeque<v1::AuditRecord>,
}

impl Source {
    async fn fill(&mut self) {
        while self.records.is_empty()
            && let Some(responses) = &mut self.responses
        {
            match responses.next().await {
                Ok(Some(response)) => {
                    self.searched.retained_since_unix_ms = response.retained_since_unix_ms;
                    self.records = response.records.into();
                }
                ended => (self.responses, self.searched.error) = (None, ended.err()),
            }
        }
    }
}

/// A search of all data nodes, in constant memory.
#[derive(Debug)]
pub struct Search {
    sources: Vec<Source>,
    grouper: Grouper,
}

impl Search {
    /// Returns the next call in time order, or `None` at the end. Then check [`Self::nodes`] for
    /// nodes whose records are missing.
    pub async fn next(&mut self) -> Option<Group> {
        loop {
            if let Some(group) = self.grouper.pop(false) {
                return Some(group);
            }
            for source in &mut self.sources {
                source.fill().await;
            }
            let waiting = self.sources.iter_mut().filter(|source| !source.records.is_empty());
            match waiting
                .min_by_key(|source| source.records[0].time_unix_ns)
                .and_then(|source| source.records.pop_front())
            {
                Some(record) => self.grouper.push(record),
                None => return self.grouper.pop(true),
            }
        }
    }

    /// Returns the result of the search on each node.
    pub fn nodes(&self) -> impl Iterator<Item = &Searched> {
        self.sources.iter().map(|source| &source.searched)
    }
}

impl Client {
    /// Makes one call on every data node, and returns each node with its result.
    ///
    /// # Errors
    /// [`Error`] if the nodes cannot be listed, or the call failed on all of them.
    pub async fn at_every_node<T, F: Future<Output = Result<T, Error>>>(
        &self,
        call: impl Fn(Self) -> F,
    ) -> Result<Vec<(v1::Endpoint, Result<T, Error>)>, Error> {
        let topology =
            self.watch_topology(v1::WatchTopologyRequest::default()).await?.next().await?;
        let calls = topology.unwrap_or_default().endpoints.into_iter().map(|node| {
            let response = self.at(&node.address).map(&call);
            async move {
                let result = match response {
                    Some(response) => response.await,
                    None => Err(Error::Invalid(
                        format!("`{}` is not a valid address", node.address).into(),
                    )),
                };
                (node, result)
            }
        });
        let results = join_all(calls).await;
        // Prefer a definite error to a timeout or an unreachable node.
        let errors = results.iter().filter_map(|(_, result)| result.as_ref().err());
        match errors.min_by_key(|error| error.is_retryable()) {
            Some(error) if results.iter().all(|(_, result)| result.is_err()) => Err(error.clone()),
            _ => Ok(results),
        }
    }

    /// Starts a search on every data node.
    ///
    /// # Errors
    /// [`Error`] when no node accepts the search.
    pub async fn search_audit_everywhere(
        &self,
        request: v1::SearchAuditRequest,
    ) -> Result<Search, Error> {
        let request = &request;
        let opened = self
            .at_every_node(
                |node| async move { node.any_state().search_audit(request.clone()).await },
            )
            .await?;
        let source = |(node, opened): (_, Result<_, Error>)| Source {
            searched: Searched {
                node,
                error: opened.as_ref().err().cloned(),
                retained_since_unix_ms: 0,
            },
            responses: opened.ok(),
            records: VecDeque::new(),
        };
        Ok(Search {
            sources: opened.into_iter().map(source).collect(),
            grouper: Grouper::default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_at_other_nodes_are_grouped_and_nothing_is_lost() {
        let mut grouper = Grouper::default();
        let mut groups = Vec::new();
        // Sequence, node, time in ms, trace, key and outcome.
        for (sequence, node_id, ms, trace, key, outcome) in [
            (1, 1, 10, "t1", "key-a", "UNANSWERED"),
            (2, 2, 30, "t1", "key-a/1", "OK"),
            (2, 2, 30, "t1", "key-a/1", "OK"),
            (3, 2, 31, "t1", "key-a/1", "OK"),
            (4, 3, 32, "t1", "key-b/1", "OK"),
            (5, 1, 5, "", "key-a/1", "OK"),
            (6, 2, 40, "", "key-a/1", "OK"),
            (7, 1, 9000, "t2", "key-a/1", "OK"),
            (8, 3, 9001, "t1", "key-a/1", "OK"),
        ] {
            let (client_trace, resources, outcome) =
                (trace.to_owned(), vec![key.to_owned()], outcome.to_owned());
            grouper.push(v1::AuditRecord {
                sequence,
                node_id,
                time_unix_ns: ms * 1_000_000,
                client_trace,
                resources,
                outcome,
                ..Default::default()
            });
            groups.extend(std::iter::from_fn(|| grouper.pop(false)));
        }
        groups.extend(std::iter::from_fn(|| grouper.pop(true)));
        let sequences = |group: &Group| {
            [&group.record]
                .into_iter()
                .chain(&group.duplicates)
                .map(|record| record.sequence)
                .collect()
        };
        let found: Vec<Vec<u64>> = groups.iter().map(sequences).collect();
        assert_eq!(found, [vec![5], vec![2, 1], vec![3], vec![4], vec![6], vec![7], vec![8]]);
        assert!(grouper.by_call.is_empty() && grouper.seen.is_empty() && grouper.bytes == 0);
    }
}
