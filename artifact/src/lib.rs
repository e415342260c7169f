//! Image formats, their validation, and a store of content by digest.
//!
//! [`app_image`] defines the application image: its format, its rules, and how to pack and unpack
//! it, and [`container`] reads container images, whose layers travel as a [`delta`].
//! [`Digest`] identifies content, [`Store`] keeps it on a disk, and [`Inspector`] validates the
//! images in a store. [`junit`] reads test results, and [`npm`] packages of npm.
//! [`tree`] has the files of a commit. All tar archives are read through [`tar_file`]. This crate handles only bytes and files. Other crates handle tenants and
//! deployments.

pub mod app_image;
pub mod archive;
pub mod chart;
pub mod compression;
pub mod container;
pub mod content;
pub mod defaults;
pub mod delta;
pub mod distribution;
pub mod junit;
pub mod npm;
pub mod project;
pub mod registry;
pub mod tar_file;
pub mod tree;

mod digest;
mod inspect;
mod layout;
mod limits;
mod read_budget;
mod reference;
mod store;
mod upload;

pub use crate::{
    digest::{Digest, DigestError, Hasher},
    inspect::{InspectError, Inspector},
    layout::{APP_IMAGE_MEDIA_TYPE, blobs_folder},
    limits::ImageLimits,
    reference::{Reference, ReferenceError},
    store::{
        Blob, BlobCheck, StagedBlob, Store, StoreConfig, StoreError, UploadId, UploadIdError,
        UploadStart, UploadStatus,
    },
};
