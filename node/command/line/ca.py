"""``gitquorum ca …``"""

from node.command.line.options import commands
from node.command.line.rotation import add_rotate

app = commands("Rotate the cluster's own certificate authority.")

add_rotate(
    app,
    "ca",
    "Generate a new CA. ca.pem lists both until --finish, which gives every node a new certificate.",
    "Delete the old CA? Clients that lack the new ca.pem will refuse to connect.",
)
