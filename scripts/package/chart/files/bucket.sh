#!/bin/sh
# Copies backups between /backup and a bucket: bucket.sh list|download|upload REMOTE KEEP
# It exchanges `listing` and `name` with Tenure's containers in /bucket.
set -eu
export RCLONE_CONFIG=/etc/rclone/rclone.conf
case $2 in
  *: | */) remote=$2 ;;
  *) remote=$2/ ;;
esac

case $1 in
  list)
    rclone lsf "$remote" --files-only --include='/tenure-*.backup' >/bucket/names
    mkdir -p /bucket/listing
    while read -r name; do
      # Without an incarnation in its name, only its header says which cluster wrote a backup.
      case $name in
        *Z.backup) rclone cat "$remote$name" --head=4194304 ;;
      esac >"/bucket/listing/$name"
    done </bucket/names
    ;;
  download)
    read -r name </bucket/name
    [ -e "/backup/$name" ] || rclone copyto "$remote$name" "/backup/$name" --verbose
    ;;
  upload)
    read -r name </bucket/name
    rclone copy /backup "$remote" --include='/tenure-*.backup' --ignore-existing --verbose
    # Other clusters may write here too, so only backups of this incarnation are deleted.
    rclone lsf "$remote" --files-only --include="/tenure-*Z${name#*Z}" >/bucket/names
    sort -r /bucket/names | tail -n "+$(($3 + 1))" | sort | while read -r old; do
      [ -e "/backup/$old" ] || rclone deletefile "$remote$old" --retries=1 --verbose || {
        echo "The backup is uploaded, but old ones cannot be deleted. Expire them with a lifecycle rule."
        break
      }
    done
    ;;
esac
