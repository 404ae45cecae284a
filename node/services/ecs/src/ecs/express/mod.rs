//! What is stored and shown of an Express service. The operations that create one are in `quorate-services`.

pub mod definition;
pub mod render;
pub mod row;

pub(crate) use self::render::managed_resources;
pub use self::row::Express;
