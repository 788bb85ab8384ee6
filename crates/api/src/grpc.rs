//! The tonic side of each service, generated from the protos: every RPC goes through the gate to its handler.

/// Implements a tonic service for a type that has a `gate` field and handles each of the service's operations. Further items of
/// the implementation follow the type.
macro_rules! forward {
    (
        { $service:ident for $handler:ident $($items:tt)* }
        unary { $($(#[$doc:meta])* $call:ident $name:ident $method:ident $request:ident $response:ident $audit:ident $retry:ident;)* }
        batch { $($(#[$b_doc:meta])* $b_call:ident $b_name:ident $b_method:ident $b_request:ident $b_response:ident $result:ident $module:ident;)* }
        stream { $($(#[$s_doc:meta])* $s_call:ident $s_name:ident $s_method:ident $s_request:ident $s_response:ident $s_audit:ident $s_type:ident;)* }
    ) => {
        #[tonic::async_trait]
        impl $service for $handler {
            $($items)*

            $(async fn $call(
                &self,
                request: tonic::Request<twinkeep_proto::v1::$request>,
            ) -> Result<tonic::Response<twinkeep_proto::v1::$response>, tonic::Status> {
                self.gate.unary::<$crate::operation::$name, _>(self, request).await
            })*

            $(async fn $b_call(
                &self,
                request: tonic::Request<twinkeep_proto::v1::$b_request>,
            ) -> Result<tonic::Response<twinkeep_proto::v1::$b_response>, tonic::Status> {
                self.gate.batch::<$crate::operation::$b_name, _>(self, request).await
            })*

            $(
                type $s_type = $crate::authorize::Outgoing<twinkeep_proto::v1::$s_response>;

                async fn $s_call(
                    &self,
                    request: tonic::Request<twinkeep_proto::v1::$s_request>,
                ) -> Result<tonic::Response<Self::$s_type>, tonic::Status> {
                    self.gate.stream::<$crate::operation::$s_name, _>(self, request).await
                }
            )*
        }
    };
}

pub(crate) use forward;
