removed: by a null
kept: {by: default}
