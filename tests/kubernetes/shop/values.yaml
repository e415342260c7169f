image: ""
pinned: ""
policy: Always
