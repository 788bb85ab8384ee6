//! Operations with one key. Each declares its steps once, and this module runs them on the general
//! path and on the short path.

use futures::FutureExt as _;
use twinkeep_core::id::KeyId;
use twinkeep_crypto::{Error as BackendError, Failure};
use twinkeep_envelope::{Context, Randomness};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::{GROUP_BYTES_PER_UNIT, GROUP_COST_MAX};
use twinkeep_pipeline::operation::Operation;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::reference::KeyRef;
use twinkeep_pipeline::{AdmittedCall, Followers, Handle, operation as op};

use super::version::Candidates;
use super::{AuthorizedKey, Crypto, KeyRequest, PreparedKey};

/// The fields by which a request names its key. They are equal within a group.
#[derive(PartialEq, Eq)]
pub(super) struct KeyName<'a> {
    pub(super) key_id: &'a str,
    /// The key in the header of the request's ciphertext.
    pub(super) in_header: Option<KeyId>,
    /// Whether an alias also means the keys that had it earlier.
    pub(super) accepts_former: bool,
    pub(super) derivation_context: &'a [u8],
}

impl<'a> KeyName<'a> {
    pub(super) const fn new(key_id: &'a str, derivation_context: &'a [u8]) -> Self {
        Self { key_id, in_header: None, accepts_former: false, derivation_context }
    }
}

/// What a computation needs besides its request.
pub(super) struct Operands<'a> {
    pub(super) crypto: &'a Crypto,
    pub(super) key: &'a AuthorizedKey<'a>,
    pub(super) ready: &'a PreparedKey<'a>,
    pub(super) context: &'a Context<'a>,
    /// A salt and IV that were generated for this request's plaintext.
    pub(super) randomness: Option<Randomness>,
}

/// The steps of an operation, in their order.
pub(super) trait SingleKey: Operation<Request: prost::Message> {
    /// Whether a Deny of Decrypt applies.
    const DECRYPTS: bool = false;
    /// Whether it encrypts a plaintext from the request; see [`Randomness::for_fixed_plaintexts`].
    const HAS_FIXED_PLAINTEXT: bool = false;

    /// Makes the checks that need no key, and returns the encryption context.
    fn validate(request: &Self::Request) -> Result<Context<'_>, CallError>;

    fn key_name(request: &Self::Request) -> KeyName<'_>;

    fn key(_call: &AdmittedCall, request: &Self::Request) -> Result<KeyRef, CallError> {
        Ok(field::key("key_id", Self::key_name(request).key_id)?)
    }

    /// Makes the checks that depend on the key, and returns what the request needs from it.
    fn key_request<'a>(
        request: &'a Self::Request,
        key: &AuthorizedKey<'_>,
    ) -> Result<KeyRequest<'a>, CallError>;

    /// Computes the response. It waits only for the backend.
    fn compute(
        request: &Self::Request,
        operands: Operands<'_>,
    ) -> impl Future<Output = Result<Self::Response, CallError>> + Send;

    /// For a verification, returns the verdict and the response's `key_version_id`.
    fn verdict(_response: &mut Self::Response) -> Option<(bool, &mut String)> {
        None
    }
}

fn authorize<'a, O: SingleKey>(
    call: &'a AdmittedCall,
    request: &'a O::Request,
) -> Result<(Context<'a>, AuthorizedKey<'a>, KeyRequest<'a>), CallError> {
    let context = O::validate(request)?;
    let key = call.on_key_with(O::key(call, request)?, &context, O::DECRYPTS)?;
    let wanted = O::key_request(request, &key)?;
    Ok((context, key, wanted))
}

async fn run<O: SingleKey>(
    crypto: &Crypto,
    call: &AdmittedCall,
    request: &O::Request,
) -> Result<O::Response, CallError> {
    let (context, key, wanted) = authorize::<O>(call, request)?;
    let mut candidates = Candidates::new(key.resource(), wanted.version);
    loop {
        let ready =
            crypto.ready(&key, KeyRequest { version: candidates.version, ..wanted }).await?;
        let ready = ready.select(&key, wanted.usage, O::key_name(request).derivation_context)?;
        let operands =
            Operands { crypto, key: &key, ready: &ready, context: &context, randomness: None };
        let mut response = O::compute(request, operands).await?;
        if let Some((is_valid, version_id)) = O::verdict(&mut response) {
            match candidates
                .conclude(crypto, call, key.resource(), &ready.version, is_valid)
                .await?
            {
                Some(id) => *version_id = id.to_string(),
                None => continue,
            }
        }
        return Ok(response);
    }
}

fn run_now<O: SingleKey>(
    crypto: &Crypto,
    call: &AdmittedCall,
    request: &O::Request,
    followers: &mut Followers<'_, O>,
) -> Result<Option<O::Response>, CallError> {
    let (context, key, wanted) = authorize::<O>(call, request)?;
    if Candidates::new(key.resource(), wanted.version).may_try_others() {
        return Ok(None);
    }
    let Some(ready) = crypto.ready_now(&key, wanted)? else { return Ok(None) };
    let name = O::key_name(request);
    let mut ready = ready.select(&key, wanted.usage, name.derivation_context)?;

    let cost = wanted.cost(key.resource());
    let mut total = cost as usize;
    let count = followers.select(call, |next| {
        total += cost as usize + prost::Message::encoded_len(next) / GROUP_BYTES_PER_UNIT;
        total <= GROUP_COST_MAX
            && O::key_name(next) == name
            && O::key_request(next, &key).is_ok_and(|own| own == wanted)
    });
    ready.ids = (count > 0).then(|| (ready.key_id(), ready.version_id()));
    let compute = |request: &O::Request, context: &Context<'_>, randomness: Option<Randomness>| {
        O::compute(request, Operands { crypto, key: &key, ready: &ready, context, randomness })
            .now_or_never()
    };
    let mut randomness = if O::HAS_FIXED_PLAINTEXT && count > 0 {
        Randomness::for_fixed_plaintexts(1 + count)
            .map_err(|_| BackendError::from(Failure::Randomness))?
    } else {
        Vec::new()
    };
    let Some(response) = compute(request, &context, randomness.pop()).transpose()? else {
        return Ok(None);
    };
    followers.run(&key, cost, |next| {
        let own = O::validate(next).ok()?;
        if own.pairs() != context.pairs() && !key.allows_context(&own, O::DECRYPTS) {
            return None;
        }
        compute(next, &own, randomness.pop())?.ok()
    });
    Ok(Some(response))
}

macro_rules! handle {
    ($($name:ident)+) => {$(
        impl Handle<op::$name> for Crypto {
            const HAS_SHORT_PATH: bool = true;

            // Inline, so that it is optimized with the front end that calls it.
            #[inline]
            fn handle_now(
                &self,
                call: &AdmittedCall,
                request: &<op::$name as Operation>::Request,
                followers: &mut Followers<'_, op::$name>,
            ) -> Result<Option<<op::$name as Operation>::Response>, CallError> {
                run_now::<op::$name>(self, call, request, followers)
            }

            async fn handle(
                &self,
                call: &AdmittedCall,
                request: &<op::$name as Operation>::Request,
            ) -> Result<<op::$name as Operation>::Response, CallError> {
                run::<op::$name>(self, call, request).await
            }
        }
    )+};
}

handle! {
    Encrypt Decrypt GenerateDataKey GenerateDataKeyWithoutPlaintext
    Sign Verify GenerateMac VerifyMac
}
