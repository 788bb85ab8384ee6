//! The catalogs match each other and the code.
