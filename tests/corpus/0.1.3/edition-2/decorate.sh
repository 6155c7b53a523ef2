set -eu
echo "decorate $WORK_INPUT_STEM" >> "$HOME/calls"
mkdir "$WORK_OUTPUT_DIR/words"
echo "$(cat "$WORK_FILES_DIR/data/prefix.txt") $(tr a-z "$TO" < "$WORK_INPUT")$WORK_PARAM_SUFFIX" > "$WORK_OUTPUT_DIR/words/$WORK_INPUT_STEM.txt"
