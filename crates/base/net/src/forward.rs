//! Forwards `AsyncRead` and `AsyncWrite` methods from a socket wrapper to the wrapped socket.

/// Implements the listed methods by calling the same methods of a field.
///
/// `forward!(poll_write, poll_flush => stream, after check)` first calls `self.check(cx)?` in each
/// method. A wrapper must list or implement `poll_write_vectored` and `is_write_vectored`: their
/// defaults turn off vectored writes.
macro_rules! forward {
    ($($method:ident),+ => $field:ident) => {
        $(forward!(@$method $field);)+
    };
    ($($method:ident),+ => $field:ident, after $check:ident) => {
        $(forward!(@$method $field $check);)+
    };
    (@poll_read $($to:ident)+) => {
        forward!(@fn poll_read(buffer: &mut tokio::io::ReadBuf<'_>) -> (), $($to)+);
    };
    (@poll_write $($to:ident)+) => {
        forward!(@fn poll_write(bytes: &[u8]) -> usize, $($to)+);
    };
    (@poll_write_vectored $($to:ident)+) => {
        forward!(@fn poll_write_vectored(slices: &[std::io::IoSlice<'_>]) -> usize, $($to)+);
    };
    (@poll_flush $($to:ident)+) => {
        forward!(@fn poll_flush() -> (), $($to)+);
    };
    (@poll_shutdown $($to:ident)+) => {
        forward!(@fn poll_shutdown() -> (), $($to)+);
    };
    (@is_write_vectored $field:ident) => {
        fn is_write_vectored(&self) -> bool {
            self.$field.is_write_vectored()
        }
    };
    (@fn $method:ident($($arg:ident: $type:ty)?) -> $output:ty, $field:ident $($check:ident)?) => {
        fn $method(
            mut self: std::pin::Pin<&mut Self>,
            cx: &mut std::task::Context<'_>,
            $($arg: $type,)?
        ) -> std::task::Poll<std::io::Result<$output>> {
            $(self.$check(cx)?;)?
            std::pin::Pin::new(&mut self.$field).$method(cx $(, $arg)?)
        }
    };
}
