//! The addresses of pages.

/// Returns a path with the parameters that have a value.
pub(crate) fn address(path: &str, params: &[(&str, &str)]) -> String {
    let params = params.iter().filter(|(_, value)| !value.is_empty());
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(params).finish();
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}
