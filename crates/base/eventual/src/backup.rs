//! Backups: the elements of a node, which merge into any other engine.

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet, UnixMillis};
use quorate_engine::{Engine, EngineError, Result, View};

use super::address::{Address, Span, Type};
use super::clock::Stamp;
use super::deadline::Lifetime;
use super::disk::{APPLIED, STANDING};
use super::element::{Element, Epoch};
use super::epochs::Standing;
use super::store::{Editor, Index, Reader, decode_element};

/// An element that clients can read.
pub struct LiveElement {
    /// The element, without its expired writes.
    pub element: Element,
    /// The type of its key.
    pub of: Type,
    /// Whether it is the first of its key.
    pub is_first: bool,
    /// When its key expires.
    pub deadline: Option<UnixMillis>,
}

/// The elements in a view of a node's engine, with hints and tombstones: all, or those behind a [position](Element::position).
pub fn export<'a, V: View>(
    view: &'a V,
    after: Option<&Bytes>,
) -> impl Iterator<Item = Result<Element>> + use<'a, V> {
    let Span { start, end } = Span::all();
    let start = after.map_or(Bytes::new(), |after| [&after[..], &[0]].concat().into()).max(start);
    let pairs = view.scan(start..end.unwrap_or_default());
    pairs.map(|pair| pair.and_then(|(key, value)| decode_element(key, value)))
}

/// A hash of the elements as an [`import`] leaves them, so a view and its restored copy have the same.
///
/// # Errors
/// If the view cannot be read.
pub fn digest(view: &impl View) -> Result<u64> {
    let (mut hash, mut bytes) = (0, Vec::new());
    for element in export(view, None) {
        let mut element = element?;
        element.forget_epochs();
        let mut imported = Element::new(element.address.clone());
        imported.merge(&element);
        if imported.writes.is_empty() {
            continue;
        }
        bytes.clear();
        imported.encode(&mut bytes);
        for word in bytes.chunks(8) {
            let word = word.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
            hash = quorate_placement::hash(hash ^ word);
        }
    }
    Ok(hash)
}

/// Calls `visit` for each element that a client would read at a time.
///
/// # Errors
/// If the view cannot be read, or `visit` fails.
pub fn visit_live<E: From<EngineError>>(
    view: &impl View,
    now: UnixMillis,
    visit: &mut dyn FnMut(LiveElement) -> std::result::Result<(), E>,
) -> std::result::Result<(), E> {
    // The elements of keys with the same hash lie among each other. A key's deadline comes first, and then its winning type.
    let (mut hash, mut keys) = (None, SortedMap::<Bytes, (Lifetime, Option<Type>)>::new());
    for element in export(view, None) {
        let mut element = element?;
        let (own, of) =
            ((element.prefix(), element.address.position() >> 32), element.address.of());
        if hash.replace(own) != Some(own) {
            keys.clear();
        }
        let (lifetime, winner) =
            keys.entry(element.key()).or_insert_with_key(|key| (Lifetime::new(own.0, key), None));
        if element.address.is_deadline() {
            lifetime.note(&element, Some(now));
            continue;
        }
        lifetime.expire(&mut element, Epoch::default());
        let is_first = winner.is_none();
        if element.is_live() && *winner.get_or_insert(of) == of {
            visit(LiveElement { element, of, is_first, deadline: lifetime.end(now) })?;
        }
    }
    Ok(())
}

/// Merges elements into the engine of a new cluster's node, before that starts. Order and repeats do not matter. The caller
/// flushes the engine.
///
/// # Errors
/// If the engine cannot be read. Some elements may be merged then.
pub fn import<E: Engine>(
    engine: &mut E,
    elements: impl IntoIterator<Item = Element>,
) -> Result<()> {
    let mut index = Index::load(engine)?;
    for mut element in elements {
        element.forget_epochs();
        Editor { engine, index: &mut index }.update(&element.address, |it| it.merge(&element))?;
        index.unlogged.clear();
    }
    let applied = Reader { engine: &*engine, index: &mut index }.get::<(u64, Stamp)>(APPLIED)?;
    let (sequence, newest) = applied.unwrap_or_default();
    let applied = (sequence, newest.max(index.newest));
    let mut editor = Editor { engine, index: &mut index };
    editor.put(APPLIED, &applied);
    // If this disk is restored again while the cluster runs, it must count as an old copy.
    editor.put(STANDING, &Standing::OF_UNKNOWN_AGE);
    Ok(())
}

/// How many keys exist once some [exports](export) are merged. It holds one element of each export at a time.
///
/// # Errors
/// The first error of an export.
pub fn count_keys(mut exports: Vec<impl Iterator<Item = Result<Element>>>) -> Result<u64> {
    let mut heads = SortedMap::<Address, (Element, Vec<usize>)>::new();
    let mut due = Vec::from_iter(0..exports.len());
    // The elements of keys with the same hash lie among each other.
    let (mut count, mut hash, mut keys) = (0, None, SortedSet::new());
    loop {
        for place in due {
            let Some(element) = exports[place].next().transpose()? else { continue };
            let empty = (Element::new(element.address.clone()), Vec::new());
            let (merged, places) = heads.entry(element.address.clone()).or_insert(empty);
            merged.merge(&element);
            places.push(place);
        }
        let Some((address, (merged, places))) = heads.pop_first() else { return Ok(count) };
        let own = (address.prefix(), address.position() >> 32);
        if hash.replace(own) != Some(own) {
            keys.clear();
        }
        count += u64::from(merged.has_data() && keys.insert(address.key()));
        due = places;
    }
}
