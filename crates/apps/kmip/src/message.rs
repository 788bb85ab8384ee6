//! Request and response messages (specification 1.4, sections 6 and 7).

use crate::spec::{Operation, Reason, Tag};
use crate::ttlv::{self, Encoded, Fields, Item, Value};
use crate::{Error, Result, require};

/// The largest request.
pub const REQUEST_BYTES_MAX: usize = 64 << 10;
/// The largest response, which holds the ids of a full instance.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
const BATCH_ITEMS_MAX: usize = 64;
/// Messages can quote a client's text, and some clients copy them into a fixed buffer.
const RESULT_MESSAGE_BYTES_MAX: usize = 500;
/// Values of Batch Error Continuation Option.
const CONTINUE: u32 = 1;
const STOP: u32 = 2;

/// The minor number of a KMIP 1.x version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub i32);

impl Version {
    /// The supported versions, in order of preference.
    pub const ALL: [Self; 5] = [Self(4), Self(3), Self(2), Self(1), Self(0)];

    /// Returns the Protocol Version structure.
    #[must_use]
    pub fn item(self) -> Item {
        Tag::ProtocolVersion
            .with([Tag::ProtocolVersionMajor.is(1), Tag::ProtocolVersionMinor.is(self.0)])
    }

    pub(crate) fn parse(fields: Fields<'_>) -> Result<Self> {
        let major: i32 = fields.one(Tag::ProtocolVersionMajor)?;
        let minor: i32 = fields.one(Tag::ProtocolVersionMinor)?;
        require!(
            major == 1 && Self::ALL.contains(&Self(minor)),
            InvalidMessage,
            "KMIP {major}.{minor} is not supported; use 1.0 to 1.4"
        );
        Ok(Self(minor))
    }

    /// Returns the version of a request message, if it is readable and supported.
    pub fn of(message: &Item) -> Result<Self> {
        Self::parse(
            body(message)?.one::<Fields<'_>>(Tag::RequestHeader)?.one(Tag::ProtocolVersion)?,
        )
    }
}

fn body(message: &Item) -> Result<Fields<'_>> {
    Fields(std::slice::from_ref(message)).one(Tag::RequestMessage)
}

/// Checks the first bytes of a request, and returns its whole size.
pub fn request_bytes(header: [u8; ttlv::HEADER_BYTES]) -> Result<usize> {
    let is_request = header[..3] == (Tag::RequestMessage as u32).to_be_bytes()[1..];
    require!(is_request, InvalidMessage, "expected a KMIP request in the binary TTLV encoding");
    let size = ttlv::item_bytes(header);
    require!(
        size <= REQUEST_BYTES_MAX,
        InvalidMessage,
        "the request is over {REQUEST_BYTES_MAX} bytes"
    );
    Ok(size)
}

/// A request. Credentials in its header are ignored, because TLS identifies the client.
#[derive(Debug)]
pub struct Request<'a> {
    /// Its version, which the response has too.
    pub version: Version,
    /// Its operations, in the order in which they run.
    pub items: Vec<BatchItem<'a>>,
    /// Whether the items after a failed one run.
    pub continues: bool,
    response_bytes_max: usize,
}

/// One operation of a request.
#[derive(Debug)]
pub struct BatchItem<'a> {
    operation: u32,
    id: Option<&'a [u8]>,
    /// The Request Payload.
    pub payload: Fields<'a>,
}

impl<'a> Request<'a> {
    /// Checks the header and the form of each batch item.
    pub fn parse(message: &'a Item) -> Result<Self> {
        let (version, body) = (Version::of(message)?, body(message)?);
        let header: Fields<'_> = body.one(Tag::RequestHeader)?;
        let items: Vec<Fields<'_>> = body.all(Tag::BatchItem)?;
        let count = items.len();
        require!(
            header.count(Tag::BatchCount)? == Some(count),
            InvalidMessage,
            "BatchCount is not {count}"
        );
        require!(
            (1..=BATCH_ITEMS_MAX).contains(&count),
            InvalidMessage,
            "a batch has 1 to {BATCH_ITEMS_MAX} items"
        );
        let on_error = header.optional(Tag::BatchErrorContinuationOption)?.unwrap_or(STOP);
        require!(
            count == 1 || matches!(on_error, CONTINUE | STOP),
            FeatureNotSupported,
            "a batch cannot be undone; use Stop or Continue"
        );
        let size = header.count(Tag::MaximumResponseSize)?.filter(|size| *size > 0);
        Ok(Self {
            version,
            items: items.into_iter().map(BatchItem::parse).collect::<Result<_>>()?,
            continues: on_error == CONTINUE,
            response_bytes_max: size.unwrap_or(usize::MAX).min(RESPONSE_BYTES_MAX),
        })
    }

    /// Checks that a result fits into the response, after the results before it.
    pub fn check_size(&self, earlier: &[Encoded], result: &Encoded) -> Result<()> {
        let empty = response(self.version, 0, Vec::new());
        let size: usize = earlier.iter().chain([result, &empty]).map(Encoded::size).sum();
        let max = self.response_bytes_max;
        require!(
            size <= max,
            ResponseTooLarge,
            "the operation ran, but its response is over {max} bytes"
        );
        Ok(())
    }
}

impl<'a> BatchItem<'a> {
    fn parse(fields: Fields<'a>) -> Result<Self> {
        for extension in fields.all::<Fields<'_>>(Tag::MessageExtension)? {
            let is_critical: bool = extension.one(Tag::CriticalityIndicator)?;
            require!(!is_critical, FeatureNotSupported, "critical extensions are not supported");
        }
        Ok(Self {
            operation: fields.one(Tag::Operation)?,
            id: fields.optional(Tag::UniqueBatchItemId)?,
            payload: fields.optional(Tag::RequestPayload)?.unwrap_or_default(),
        })
    }

    /// Returns the operation, if it is supported.
    pub fn operation(&self) -> Result<Operation> {
        let number = self.operation;
        Operation::of(number).ok_or_else(|| {
            Reason::OperationNotSupported.error(format!("operation {number:#x} is not supported"))
        })
    }

    /// Returns the response's batch item for a success.
    #[must_use]
    pub fn success(&self, payload: Encoded) -> Encoded {
        let fields = self.fields([Tag::ResultStatus.is(0_u32)]);
        fields.then(payload.within(Tag::ResponsePayload)).within(Tag::BatchItem)
    }

    /// Returns the response's batch item for a failure.
    #[must_use]
    pub fn failure(&self, error: &Error) -> Encoded {
        self.fields(failure(error)).within(Tag::BatchItem)
    }

    fn fields(&self, result: impl IntoIterator<Item = Item>) -> Encoded {
        let id = self.id.map(|id| Tag::UniqueBatchItemId.is(id));
        [Tag::Operation.is(self.operation)].into_iter().chain(id).chain(result).collect()
    }
}

fn failure(Error { reason, message }: &Error) -> [Item; 3] {
    // PyKMIP cannot decode other text than ASCII.
    let ascii = message.chars().map(|c| if c.is_ascii() { c } else { '?' });
    let message = Value::Text(ascii.take(RESULT_MESSAGE_BYTES_MAX).collect());
    [Tag::ResultStatus.is(1_u32), Tag::ResultReason.is(*reason), Tag::ResultMessage.is(message)]
}

/// Returns a response message.
#[must_use]
pub fn response(version: Version, now_unix: i64, results: Vec<Encoded>) -> Encoded {
    let count = Tag::BatchCount.is(results.len() as i32);
    let header = Tag::ResponseHeader.with([version.item(), Tag::TimeStamp.is(now_unix), count]);
    results
        .into_iter()
        .fold(Encoded::from_iter([header]), Encoded::then)
        .within(Tag::ResponseMessage)
}

/// Returns the response to a request of which nothing has run.
#[must_use]
pub fn rejection(version: Option<Version>, now_unix: i64, error: &Error) -> Encoded {
    let result = Encoded::from_iter(failure(error)).within(Tag::BatchItem);
    response(version.unwrap_or(Version(0)), now_unix, vec![result])
}
