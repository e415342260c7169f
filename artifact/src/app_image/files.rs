//! Transfers an image file by file, so that a host gets only the files that it needs and lacks.
//!
//! A control node derives a [`ListedImage`] from the zip. A host reads its [`FileList`], looks for the files in its
//! [`FileCache`], and asks for the others by their numbers in the list ([`selection`]). They arrive in one stream,
//! each as the zip stores it, and a [`FileReceiver`] writes them. All of this reads and writes synchronously.

mod cache;
mod list;
mod listed_image;
mod receiver;
pub mod selection;

pub use self::{
    cache::FileCache,
    list::{FileList, LIST_BYTES_MAX, ListedFile},
    listed_image::{ListedImage, Place},
    receiver::FileReceiver,
};
