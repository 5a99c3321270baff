"""SMTP sink with implicit TLS on port 465 that prints everything it receives. Arguments: certificate and key."""

import socket
import ssl
import sys

context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(*sys.argv[1:])
listener = context.wrap_socket(socket.create_server(("127.0.0.1", 465)), server_side=True)
while True:
    connection, _ = listener.accept()
    connection.sendall(b"220 ready\r\n")
    is_in_mail = False
    for line in connection.makefile():
        print(line, end="")
        is_in_mail = line == "DATA\n" or (is_in_mail and line != ".\n")
        if line == "DATA\n":
            connection.sendall(b"354 go on\r\n")
        elif not is_in_mail:
            connection.sendall(b"250 ok\r\n")
