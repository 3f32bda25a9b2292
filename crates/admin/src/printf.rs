//! The subset of Java's `printf` that `mqadmin` output needs.

/// Formats `cells`. `%s` inserts a cell, `%8s` and `%-8s` pad it to eight characters (right- and
/// left-aligned), and `%-8.8s` also truncates it. Missing cells are empty.
pub(crate) fn printf<T: AsRef<str>>(format: &str, cells: impl IntoIterator<Item = T>) -> String {
    let (mut text, mut cells) = (String::new(), cells.into_iter());
    let mut parts = format.split('%');
    text.push_str(parts.next().unwrap_or_default());
    for part in parts {
        let (spec, rest) = part.split_once('s').unwrap_or((part, ""));
        let (width, precision) = spec.split_once('.').unwrap_or((spec, ""));
        let (is_left, width) = width.strip_prefix('-').map_or((false, width), |width| (true, width));
        let cell = cells.next();
        let cell = cell.as_ref().map_or("", AsRef::as_ref);
        let cell: String = cell.chars().take(precision.parse().unwrap_or(usize::MAX)).collect();
        let width: usize = width.parse().unwrap_or(0);
        let cell = if is_left { format!("{cell:<width$}") } else { format!("{cell:>width$}") };
        text.push_str(&cell);
        text.push_str(rest);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_as_wide_as_java_makes_them() {
        assert_eq!(printf("%-4s|%4s|%s.", ["a", "b", "c"]), "a   |   b|c.");
        assert_eq!(printf("%-2s|%-2.2s|%s", ["abc", "abc"]), "abc|ab|");
        assert_eq!(printf("[%-3s]", ["表"]), "[表  ]");
        assert_eq!(printf("nothing", [""; 0]), "nothing");
    }
}
