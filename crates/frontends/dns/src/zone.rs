//! Builds the response to a query.

use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use hickory_proto::ProtoError;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{NS, SOA};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use twinkeep_core::id::InstanceId;
use twinkeep_core::instance::endpoint;

/// The TTL of positive and negative responses, in seconds.
const TTL: u32 = 3;
/// Largest UDP response with EDNS; it is not fragmented on common paths.
const UDP_BYTES_MAX: u16 = 1232;

/// Returns an instance's addresses for a client IP address, in order, or `None` if that client may
/// not resolve the name. The last argument counts queries, for round-robin.
pub type Resolver = Box<dyn Fn(InstanceId, IpAddr, usize) -> Option<Vec<IpAddr>> + Send + Sync>;

/// The transport of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// Long responses are truncated.
    Udp,
    /// Responses are never truncated.
    Tcp,
}

/// The zone of a cluster.
pub struct Zone {
    origin: Name,
    soa: Record,
    resolver: Resolver,
    query_count: AtomicUsize,
}

impl std::fmt::Debug for Zone {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "zone {}", self.origin)
    }
}

impl Zone {
    /// Creates the zone of a cluster's domain.
    ///
    /// # Errors
    /// When the domain is not a DNS name.
    pub fn new(domain: &str, resolver: Resolver) -> Result<Self, ProtoError> {
        let origin = Name::from_ascii(format!("{}.", endpoint::zone(domain)))?;
        metrics::counter!(crate::RESPONSES_TOTAL, "code" => ResponseCode::NoError.to_str())
            .increment(0);
        // There are no secondaries, so the serial and their timers are unused.
        let soa = SOA::new(
            origin.clone(),
            origin.prepend_label("hostmaster")?,
            1,
            3600,
            600,
            86_400,
            TTL,
        );
        Ok(Self {
            soa: Record::from_rdata(origin.clone(), TTL, RData::SOA(soa)),
            origin,
            resolver,
            query_count: AtomicUsize::new(0),
        })
    }

    /// Returns the response to a message, or `None` for bytes that are not a query.
    #[must_use]
    pub fn respond(
        &self,
        bytes: &[u8],
        client_ip: IpAddr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let request = Message::from_vec(bytes)
            .ok()
            .filter(|request| request.metadata.message_type == MessageType::Query)?;
        let mut response = Message::response(request.metadata.id, request.metadata.op_code);
        response.metadata.recursion_desired = request.metadata.recursion_desired;
        // An unsigned zone copies these flags too: RFC 4035, section 3, and RFC 3225, section 3.
        response.metadata.checking_disabled = request.metadata.checking_disabled;
        response.edns = request.edns.as_ref().map(|requested| {
            let mut edns = Edns::new();
            edns.set_max_payload(UDP_BYTES_MAX).set_dnssec_ok(requested.flags().dnssec_ok);
            edns
        });
        let code = match &request.queries[..] {
            _ if request.metadata.op_code != OpCode::Query => ResponseCode::NotImp,
            [query] => {
                response.queries.push(query.clone());
                if request.version() == 0 {
                    self.answer(query, client_ip, &mut response)
                } else {
                    ResponseCode::BADVERS
                }
            }
            _ => ResponseCode::FormErr,
        };
        response.metadata.response_code = code;
        response.metadata.authoritative =
            matches!(code, ResponseCode::NoError | ResponseCode::NXDomain);
        if response.metadata.authoritative && response.answers.is_empty() {
            response.authorities.push(self.soa.clone());
        }
        metrics::counter!(crate::RESPONSES_TOTAL, "code" => code.to_str()).increment(1);
        let encoded = response.to_vec().ok()?;
        let fits = transport == Transport::Tcp
            || encoded.len() <= request.max_payload().min(UDP_BYTES_MAX).into();
        if fits { Some(encoded) } else { response.truncate().to_vec().ok() }
    }

    fn answer(&self, query: &Query, client_ip: IpAddr, response: &mut Message) -> ResponseCode {
        let (name, kind) = (query.name(), query.query_type());
        if query.query_class() != DNSClass::IN
            || !self.origin.zone_of(name)
            || matches!(kind, RecordType::AXFR | RecordType::IXFR)
        {
            return ResponseCode::Refused;
        }
        let record = |data| Record::from_rdata(name.clone(), TTL, data);
        match name.iter().count() - self.origin.iter().count() {
            0 if kind == RecordType::SOA => response.answers.push(self.soa.clone()),
            // This name has no address, so the zone can be forwarded but not delegated.
            0 if kind == RecordType::NS => {
                response.answers.push(record(RData::NS(NS(self.origin.clone()))))
            }
            0 => {}
            1 => {
                let query_count = self
                    .query_count
                    .fetch_add(usize::from(kind == RecordType::A), Ordering::Relaxed);
                let found = endpoint::instance_of(&name.to_ascii())
                    .and_then(|instance| (self.resolver)(instance, client_ip, query_count));
                let Some(addresses) = found else { return ResponseCode::NXDomain };
                if addresses.is_empty() {
                    // Not cached as a missing name, and the resolver can try another node.
                    return ResponseCode::ServFail;
                }
                let data = addresses.into_iter().map(RData::from);
                response.answers.extend(data.filter(|data| data.record_type() == kind).map(record));
            }
            _ => return ResponseCode::NXDomain,
        }
        ResponseCode::NoError
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const CLIENT_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    /// Each byte of an instance's id is its number of IPv4 addresses. An instance with any also has
    /// an IPv6 address.
    fn zone() -> Zone {
        let resolver = |instance: InstanceId, _, _| {
            let count = instance.as_bytes()[0];
            let v4 = (0..count).map(|host| IpAddr::from([10, 0, 0, host]));
            (count != 0xff)
                .then(|| v4.chain((count > 0).then(|| "fd00::1".parse().unwrap())).collect())
        };
        Zone::new("example.com", Box::new(resolver)).unwrap()
    }

    fn name(count: u8) -> String {
        endpoint::name(InstanceId::from_bytes([count; 16]), "example.com")
    }

    fn query(name: &str, kind: RecordType) -> Vec<u8> {
        let mut message = Message::new(7, MessageType::Query, OpCode::Query);
        message
            .add_query(Query::query(Name::from_ascii(format!("{name}.")).unwrap(), kind))
            .to_vec()
            .unwrap()
    }

    fn ask(name: &str, kind: RecordType, transport: Transport) -> Message {
        Message::from_vec(&zone().respond(&query(name, kind), CLIENT_IP, transport).unwrap())
            .unwrap()
    }

    #[test]
    fn only_names_of_the_zone_are_answered() {
        use RecordType::{A, AAAA, AXFR, MX, NS, SOA};
        use ResponseCode::{NXDomain, NoError, Refused, ServFail};
        let apex = "cryptoservice.kms.example.com";
        for (name, kind, code, answers, authorities) in [
            (name(2), A, NoError, 2, 0),
            (name(2).to_uppercase(), AAAA, NoError, 1, 0),
            (name(2), MX, NoError, 0, 1),
            (name(0), A, ServFail, 0, 0),
            (name(0xff), A, NXDomain, 0, 1),
            (format!("www.{}", name(2)), A, NXDomain, 0, 1),
            (format!("*.{apex}"), A, NXDomain, 0, 1),
            (apex.to_owned(), SOA, NoError, 1, 0),
            (apex.to_owned(), NS, NoError, 1, 0),
            (apex.to_owned(), A, NoError, 0, 1),
            (apex.to_owned(), AXFR, Refused, 0, 0),
            ("example.com".to_owned(), A, Refused, 0, 0),
        ] {
            let response = ask(&name, kind, Transport::Udp);
            let got = (
                response.metadata.response_code,
                response.answers.len(),
                response.authorities.len(),
            );
            assert_eq!(got, (code, answers, authorities), "{name} {kind}");
            assert!(!response.metadata.recursion_available && response.metadata.id == 7);
        }
    }

    #[test]
    fn dnssec_flags_are_copied_to_the_response() {
        for (count, is_set) in [(2, true), (2, false), (0, true), (100, true)] {
            let mut request = Message::from_vec(&query(&name(count), RecordType::A)).unwrap();
            request.edns = Some(Edns::new().set_dnssec_ok(is_set).clone());
            request.metadata.checking_disabled = is_set;
            let bytes = zone().respond(&request.to_vec().unwrap(), CLIENT_IP, Transport::Udp);
            let response = Message::from_vec(&bytes.unwrap()).unwrap();
            assert_eq!(response.edns.as_ref().unwrap().flags().dnssec_ok, is_set, "{count}");
            assert_eq!(response.metadata.checking_disabled, is_set, "{count}");
        }
    }

    #[test]
    fn long_response_is_truncated_only_over_udp() {
        assert!(ask(&name(40), RecordType::A, Transport::Udp).metadata.truncation);
        assert_eq!(ask(&name(40), RecordType::A, Transport::Tcp).answers.len(), 40);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn damaged_query_gets_a_small_response_that_is_itself_ignored(
            changes in proptest::collection::vec(any::<(usize, u8)>(), 0..4),
        ) {
            let mut bytes = query(&name(2), RecordType::A);
            for (at, byte) in changes {
                let at = at % bytes.len();
                bytes[at] = byte;
            }
            if let Some(response) = zone().respond(&bytes, CLIENT_IP, Transport::Udp) {
                prop_assert!(
                    response.len() <= 512
                        && zone().respond(&response, CLIENT_IP, Transport::Udp).is_none()
                );
            }
        }
    }
}
