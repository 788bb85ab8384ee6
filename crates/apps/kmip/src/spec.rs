//! The numbers of the OASIS KMIP Specification 1.4, section 9.1.3, that this server uses.

use crate::ttlv::Value;

macro_rules! numbers {
    ($(#[$doc:meta])* $kind:ident { $($name:ident = $number:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $kind {
            $(#[doc = stringify!($number)] $name = $number,)*
        }

        impl $kind {
            /// All supported values.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the value with this number, if it is supported.
            #[must_use]
            pub fn of(number: u32) -> Option<Self> {
                Self::ALL.iter().copied().find(|value| *value as u32 == number)
            }
        }

        impl From<$kind> for Value {
            fn from(value: $kind) -> Self {
                Self::Enumeration(value as u32)
            }
        }
    };
}

/// The Cryptographic Algorithm AES.
pub const AES: u32 = 3;

numbers! {
    /// Names a field. `StoredObject` and `StoredTemplate` are Twinkeep's own, and are never sent.
    Tag {
        Attribute = 0x420008,
        AttributeIndex = 0x420009,
        AttributeName = 0x42000A,
        AttributeValue = 0x42000B,
        BatchCount = 0x42000D,
        BatchErrorContinuationOption = 0x42000E,
        BatchItem = 0x42000F,
        BlockCipherMode = 0x420011,
        CompromiseOccurrenceDate = 0x420021,
        CriticalityIndicator = 0x420026,
        CryptographicAlgorithm = 0x420028,
        CryptographicLength = 0x42002A,
        CryptographicParameters = 0x42002B,
        CryptographicUsageMask = 0x42002C,
        DigestValue = 0x420035,
        HashingAlgorithm = 0x420038,
        IvCounterNonce = 0x42003D,
        KeyBlock = 0x420040,
        KeyCompressionType = 0x420041,
        KeyFormatType = 0x420042,
        KeyMaterial = 0x420043,
        KeyValue = 0x420045,
        KeyWrappingData = 0x420046,
        KeyWrappingSpecification = 0x420047,
        LeaseTime = 0x420049,
        LinkType = 0x42004B,
        LinkedObjectIdentifier = 0x42004C,
        MaximumItems = 0x42004F,
        MaximumResponseSize = 0x420050,
        MessageExtension = 0x420051,
        Name = 0x420053,
        NameType = 0x420054,
        NameValue = 0x420055,
        ObjectType = 0x420057,
        Offset = 0x420058,
        Operation = 0x42005C,
        PaddingMethod = 0x42005F,
        ProtocolVersion = 0x420069,
        ProtocolVersionMajor = 0x42006A,
        ProtocolVersionMinor = 0x42006B,
        QueryFunction = 0x420074,
        RequestHeader = 0x420077,
        RequestMessage = 0x420078,
        RequestPayload = 0x420079,
        ResponseHeader = 0x42007A,
        ResponseMessage = 0x42007B,
        ResponsePayload = 0x42007C,
        ResultMessage = 0x42007D,
        ResultReason = 0x42007E,
        ResultStatus = 0x42007F,
        RevocationMessage = 0x420080,
        RevocationReason = 0x420081,
        RevocationReasonCode = 0x420082,
        SecretData = 0x420085,
        SecretDataType = 0x420086,
        StorageStatusMask = 0x42008E,
        SymmetricKey = 0x42008F,
        Template = 0x420090,
        TemplateAttribute = 0x420091,
        TimeStamp = 0x420092,
        UniqueBatchItemId = 0x420093,
        UniqueIdentifier = 0x420094,
        UsageLimitsCount = 0x420096,
        VendorIdentification = 0x42009D,
        ObjectGroupMember = 0x4200AC,
        AlternativeNameValue = 0x4200C0,
        AlternativeNameType = 0x4200C1,
        Data = 0x4200C2,
        RandomIv = 0x4200C5,
        OffsetItems = 0x4200D4,
        LocatedItems = 0x4200D5,
        StoredObject = 0x540001,
        StoredTemplate = 0x540002,
    }
}

numbers! {
    /// An operation.
    Operation {
        Create = 0x01,
        Register = 0x03,
        ReKey = 0x04,
        Locate = 0x08,
        Check = 0x09,
        Get = 0x0A,
        GetAttributes = 0x0B,
        GetAttributeList = 0x0C,
        AddAttribute = 0x0D,
        ModifyAttribute = 0x0E,
        DeleteAttribute = 0x0F,
        Activate = 0x12,
        Revoke = 0x13,
        Destroy = 0x14,
        Query = 0x18,
        DiscoverVersions = 0x1E,
        Encrypt = 0x1F,
        Decrypt = 0x20,
    }
}

numbers! {
    /// A Result Reason. All of these exist in KMIP 1.0.
    Reason {
        ItemNotFound = 0x01,
        ResponseTooLarge = 0x02,
        AuthenticationNotSuccessful = 0x03,
        InvalidMessage = 0x04,
        OperationNotSupported = 0x05,
        MissingData = 0x06,
        InvalidField = 0x07,
        FeatureNotSupported = 0x08,
        CryptographicFailure = 0x0A,
        IllegalOperation = 0x0B,
        PermissionDenied = 0x0C,
        KeyFormatTypeNotSupported = 0x10,
        GeneralFailure = 0x100,
    }
}

numbers! {
    /// An Object Type.
    ObjectType {
        SymmetricKey = 0x02,
        Template = 0x06,
        SecretData = 0x07,
    }
}

numbers! {
    /// A Key Format Type.
    KeyFormat {
        Raw = 0x01,
        Opaque = 0x02,
    }
}

numbers! {
    /// An object's State. Objects move only to later states.
    State {
        PreActive = 0x01,
        Active = 0x02,
        Deactivated = 0x03,
        Compromised = 0x04,
    }
}
