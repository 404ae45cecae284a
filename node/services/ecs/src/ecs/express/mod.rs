//! The stored form and the responses of Express services. The operations that create them are in `quorate-services`.

pub mod definition;
pub mod render;
pub mod row;

pub(crate) use self::render::managed_resources;
pub use self::row::Express;
