//! Verbs for content of repositories. Digests follow from words, as for images.
//!
//! `push acme/web layer config manifest:image:layer,config tag:1.0:image` pushes two blobs, a manifest and a tag;
//! `unpush acme/web layer tag:1.0 unused=5000` removes what was pushed before 5,000 ms and what nothing uses.

use crate::{
    ScriptRunner, control,
    parse::{self, ParseResult, ScriptWords},
    verbs::operator,
};
use model::{
    Blob, Caller, CatalogCommand, Command, ContentDigest, ContentManifest, ContentName,
    ContentValue, Prune, PruneLimits, Repository, Timestamp,
};

pub(crate) fn command(words: &mut ScriptWords) -> ParseResult<Command> {
    if words.verb() == "push" { push(words) } else { unpush(words) }
}

/// `expire acme 1h` and `prune acme 1h keep=2`, each with an age.
pub(crate) fn removal(
    world: &ScriptRunner,
    words: &mut ScriptWords,
) -> ParseResult<(Caller, Command)> {
    let tenant = words.name()?;
    let before = Timestamp(world.time.0 - parse::duration_ms(words.next()?)?);
    if words.verb() == "expire" {
        return Ok((control(), Command::Catalog(CatalogCommand::Expire(tenant, before))));
    }
    let limits = PruneLimits { before, keep: words.number("keep")?.unwrap_or(0) as usize };
    let items = world.state.prunable(&tenant, limits).into_iter().map(|(_, item)| item).collect();
    Ok((
        operator(),
        Command::Catalog(CatalogCommand::Prune(Box::new(Prune { tenant, before, items }))),
    ))
}

fn push(words: &mut ScriptWords) -> ParseResult<Command> {
    let (tenant, repository) = place(words)?;
    let items = words.rest().iter().map(|word| item(word)).collect();
    Ok(Command::PutContent { tenant, repository, items })
}

fn unpush(words: &mut ScriptWords) -> ParseResult<Command> {
    let (tenant, repository) = place(words)?;
    let unused_since = words.number("unused")?.map(Timestamp);
    let names = words.rest().iter().map(|word| name(word)).collect();
    Ok(Command::RemoveContent { tenant, repository, names, unused_since })
}

fn place(words: &mut ScriptWords) -> ParseResult<(model::Name, Repository)> {
    let word = words.next()?;
    let (tenant, repository) = word.split_once('/').ok_or("wants tenant/repository")?;
    Ok((parse::name(tenant)?, Repository::new(repository)?))
}

fn digest(word: &str) -> ContentDigest {
    parse::digest(word).into()
}

fn name(word: &str) -> ContentName {
    match word.split_once(':') {
        Some(("manifest", name)) => ContentName::Manifest(digest(name)),
        Some(("tag", name)) => ContentName::Tag(name.to_owned()),
        Some((_, name)) => ContentName::Blob(digest(name)),
        None => ContentName::Blob(digest(word)),
    }
}

/// `layer`, `manifest:image:layer,config` or `tag:1.0:image`; `manifest:signature:layer@image` has a subject.
fn item(word: &str) -> (ContentName, ContentValue) {
    let mut parts = word.splitn(3, ':');
    let (kind, label) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let rest = parts.next().unwrap_or_default();
    let blob = |word: &str| Blob { digest: parse::digest(word), size_bytes: 10 };
    let value = match kind {
        "manifest" => {
            let (uses, subject) = rest.split_once('@').unwrap_or((rest, ""));
            let uses = uses.split(',').filter(|digest| !digest.is_empty()).map(name_in_manifest);
            ContentValue::Manifest(Box::new(ContentManifest {
                blob: blob(label),
                media_type: "application/vnd.oci.image.manifest.v1+json".into(),
                uses: uses.collect(),
                subject: Some(subject).filter(|subject| !subject.is_empty()).map(digest),
            }))
        }
        "tag" => ContentValue::Tag(digest(rest)),
        _ => ContentValue::Blob(blob(word)),
    };
    (name([kind, label].join(":").trim_end_matches(':')), value)
}

/// `layer`, or `+image` for a manifest in an index.
fn name_in_manifest(word: &str) -> ContentName {
    match word.strip_prefix('+') {
        Some(manifest) => ContentName::Manifest(digest(manifest)),
        None => ContentName::Blob(digest(word)),
    }
}
