#!/usr/bin/env bash
# Collects the packages of all platforms for a release: collect.sh PACKAGES RELEASE
#
# PACKAGES has a folder for each platform. The new folder RELEASE gets each file once, the npm
# package `quorate-server`, which picks the program for the machine, and the checksums. It fails if
# the release would lack a platform's package. Not here: building and publishing.
set -euo pipefail
shopt -s failglob

here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
packages=$(realpath "$1")
mkdir "$2"
cd "$2"
work=$(mktemp --directory)
trap 'rm -r "$work"' EXIT

fail() {
    echo "$1" >&2
    exit 1
}

# Prints a file without its compression, which can differ between platforms.
contents() {
    gzip --decompress --force --stdout "$1"
}

for file in "$packages"/*/quorate*; do
    name=$(basename "$file")
    if [ ! -e "$name" ]; then
        cp "$file" "$name"
    elif ! cmp --silent <(contents "$file") <(contents "$name"); then
        fail "$name differs between platforms: put the platform into its name"
    fi
done

sdk=(quorate-[0-9]*.tgz)
version=${sdk[0]#quorate-}
version=${version%.tgz}

cp "$here/quorate" "$here/../../LICENSE" "$work"
sed "s/VERSION/$version/" "$here/quorate-server.json" > "$work/package.json"
npm pack --silent "$work"

# npm skips an optional dependency that doesn't exist, so users would be the first to notice.
list='Object.keys(JSON.parse(fs.readFileSync(0, "utf8")).optionalDependencies).join(" ")'
for package in quorate quorate-server; do
    parts=$(tar -xzOf "$package-$version.tgz" package/package.json | node --print "$list")
    for part in $parts; do
        [ -e "$part-$version.tgz" ] || fail "$package needs $part, which no platform has built"
    done
done

sha256sum -- quorate* > SHA256SUMS
