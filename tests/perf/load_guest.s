# A multiboot guest that keeps DEPTH random requests of BYTES bytes in flight on the virtio disk in PCI slot 2, and halts
# between completions. It does so little that emulation does not limit the rate. WRITE is 0 or 1, and the disk has SECTORS
# sectors, a power of two.
        .intel_syntax noprefix
        .code32
        .globl _start
        .set    DESCRIPTORS, 0x200000   # a legacy virtqueue of 1024 entries
        .set    AVAILABLE, DESCRIPTORS + 0x4000
        .set    USED, DESCRIPTORS + 0x5000
        .set    HEADERS, 0x210000       # 64 bytes for each request: its header, then its status
        .set    GATES, 0x220000
        .set    STACK, 0x300000
        .set    BUFFERS, 0x400000

        .macro  configuration register
        mov     dx, 0xcf8
        mov     eax, 0x80001000 + \register
        out     dx, eax
        mov     dx, 0xcfc
        .endm
        .macro  device register, part, value    # ebp has the device's first port
        lea     edx, [ebp + \register]
        mov     eax, \value
        out     dx, \part
        .endm

        .long   0x1badb002, 0, -0x1badb002
_start: lgdt    [segments]
        jmp     8:reloaded
reloaded:   mov     esp, STACK
        mov     edi, GATES
gate:   mov     eax, offset interrupt
        mov     [edi], ax
        mov     dword ptr [edi + 2], 0x8e000008
        shr     eax, 16
        mov     [edi + 6], ax
        add     edi, 8
        cmp     edi, GATES + 2048
        jne     gate
        lidt    [gates]

        configuration 0x04
        mov     ax, 5                   # I/O ports and bus mastering
        out     dx, ax
        configuration 0x10
        in      eax, dx
        and     eax, 0xfffc
        mov     ebp, eax
        configuration 0x3c
        in      al, dx
        movzx   ecx, al
        mov     eax, 0xfffb             # mask every interrupt but the second controller's and the disk's
        btr     eax, ecx
        out     0x21, al
        mov     al, ah
        out     0xa1, al

        device  18, al, 0               # reset
        device  18, al, 3
        device  4, eax, 0x200           # without the flush feature, QEMU would flush after each write
        device  14, ax, 0
        device  8, eax, DESCRIPTORS/4096
        device  18, al, 7

        mov     edi, BUFFERS
        mov     ecx, DEPTH * BYTES / 4
        mov     eax, 0x5a5a5a5a
        rep stosd
        xor     esi, esi                # the available index
        xor     ebx, ebx                # the used index
        mov     edi, 1                  # the random number
        xor     ecx, ecx                # a request's first descriptor, four times its number
chain:  imul    edx, ecx, 16
        lea     eax, [HEADERS + edx]
        mov     dword ptr [eax], WRITE
        mov     [DESCRIPTORS + edx], eax
        mov     dword ptr [DESCRIPTORS + edx + 8], 16
        add     eax, 16
        mov     [DESCRIPTORS + edx + 32], eax
        mov     dword ptr [DESCRIPTORS + edx + 40], 1
        mov     word ptr [DESCRIPTORS + edx + 44], 2
        imul    eax, ecx, BYTES / 4
        add     eax, BUFFERS
        mov     [DESCRIPTORS + edx + 16], eax
        mov     dword ptr [DESCRIPTORS + edx + 24], BYTES
        mov     word ptr [DESCRIPTORS + edx + 12], 1
        mov     word ptr [DESCRIPTORS + edx + 28], 3 - 2 * WRITE
        lea     eax, [ecx + 1]
        mov     [DESCRIPTORS + edx + 14], ax
        inc     eax
        mov     [DESCRIPTORS + edx + 30], ax
        call    submit
        add     ecx, 4
        cmp     ecx, 4 * DEPTH
        jne     chain

kick:   mov     [AVAILABLE + 2], si
        lock or dword ptr [esp], 0      # store the index before loading the flags
        test    byte ptr [USED], 1
        jnz     look
        device  16, ax, 0
look:   cmp     bx, [USED + 2]
        jne     refill
        sti
        hlt
        cli
        jmp     look
refill: mov     eax, ebx
        and     eax, 1023
        mov     ecx, [USED + 4 + eax * 8]
        call    submit
        inc     ebx
        cmp     bx, [USED + 2]
        jne     refill
        jmp     kick

submit: imul    edi, edi, 1664525
        add     edi, 1013904223
        mov     eax, edi
        shr     eax, 8
        and     eax, SECTORS - BYTES / 512
        imul    edx, ecx, 16
        mov     [HEADERS + edx + 8], eax
        mov     eax, esi
        and     eax, 1023
        mov     [AVAILABLE + 4 + eax * 2], cx
        inc     esi
        ret

interrupt:                              # runs only in the halt, where eax and edx are free
        lea     edx, [ebp + 19]
        in      al, dx
        mov     al, 0x20
        out     0xa0, al
        out     0x20, al
        iret

        .balign 8
table:  .quad   0, 0x00cf9b000000ffff, 0x00cf93000000ffff
segments:
        .word   23
        .long   table
gates:  .word   2047
        .long   GATES
