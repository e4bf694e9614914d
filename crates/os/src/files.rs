//! Files with secrets: their modes, and how they are replaced.

pub mod data_file;
pub mod directory;
mod error;
pub mod former;
pub mod generations;
pub mod installation;
pub mod modes;
pub mod names;
pub mod replace;

pub use error::{FileError, hint_of};
pub use installation::installation;
