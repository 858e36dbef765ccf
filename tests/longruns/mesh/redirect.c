/* Sends a node's connections to its sidecar (LD_PRELOAD). In a pod, Istio's iptables rules do that, but they need root.
 *
 * A connection to 127.1.x.y goes to 127.N.x.y instead, where N is the value of SIDECAR_NETWORK.
 */
#define _GNU_SOURCE
#include <netinet/in.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

int connect(int socket, __CONST_SOCKADDR_ARG given, socklen_t length) {
    const struct sockaddr *address = given.__sockaddr__;
    const char *network = getenv("SIDECAR_NETWORK");
    struct sockaddr_in redirected;
    if (network && address->sa_family == AF_INET) {
        redirected = *given.__sockaddr_in__;
        unsigned char *bytes = (unsigned char *)&redirected.sin_addr;
        if (bytes[0] == 127 && bytes[1] == 1) bytes[1] = (unsigned char)atoi(network);
        address = (const struct sockaddr *)&redirected;
    }
    return (int)syscall(SYS_connect, socket, address, length);
}
